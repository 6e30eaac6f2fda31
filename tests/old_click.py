"""Make the `CliRunner` of click 8.1 behave like later ones, for `make test-oldest`.

It would not capture stderr separately, and would repeat a prompt forever at the end of the input.
"""

import functools
import io
from importlib import metadata
from types import SimpleNamespace

from click import testing


class FiniteInput(io.BytesIO):
    def read1(self, size=-1):
        if data := super().read1(size):
            return data
        raise EOFError


def record_in_order(runner):
    """Make `Result.output` contain stdout and stderr in the order of the writes."""
    invoke, written = runner.invoke, bytearray()

    class RecordedOutput(io.BytesIO):
        def write(self, data):
            written.extend(data)
            return super().write(data)

    def invoke_and_record(self, *arguments, **options):
        start = len(written)
        result = invoke(self, *arguments, **options)
        result.output = written[start:].decode(errors="replace")
        return result

    del testing.Result.output
    testing.io = SimpleNamespace(**vars(io) | {"BytesIO": RecordedOutput})
    runner.invoke = invoke_and_record


def pytest_configure():
    if not metadata.version("click").startswith("8.1."):
        return
    runner, to_stream = testing.CliRunner, testing.make_input_stream
    runner.__init__ = functools.partialmethod(runner.__init__, mix_stderr=False)
    record_in_order(runner)
    testing.make_input_stream = lambda *given: FiniteInput(to_stream(*given).read())
