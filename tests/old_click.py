"""Make the `CliRunner` of click 8.1 behave like later ones, for `make test-oldest`.

It would not capture stderr separately, and would repeat a prompt forever at the end of the input.
"""

import functools
import io
from importlib import metadata

from click import testing


class FiniteInput(io.BytesIO):
    def read1(self, size=-1):
        if data := super().read1(size):
            return data
        raise EOFError


def pytest_configure():
    if not metadata.version("click").startswith("8.1."):
        return
    runner, to_stream = testing.CliRunner, testing.make_input_stream
    runner.__init__ = functools.partialmethod(runner.__init__, mix_stderr=False)
    testing.Result.output = property(lambda result: result.stdout + result.stderr)
    testing.make_input_stream = lambda *given: FiniteInput(to_stream(*given).read())
