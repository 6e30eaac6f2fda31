"""Numbers that no writer produces are removed from a journal record."""

import json

import pytest

from regnal.replay.evidence.sanitize import sanitize_numbers


def sanitized(number):
    line = f'{{"data":{{"lsn":[{number}]}},"hash":"1e999"}}'.encode()
    return sanitize_numbers(line, json.loads(line)["data"])["lsn"][0]


@pytest.mark.parametrize(
    "number",
    ["NaN", "-Infinity", "1e999", "1E+308", "98765432109876543210", str(-(2**65))],
)
def test_unusable_number_is_removed(number):
    assert sanitized(number) is None


@pytest.mark.parametrize("number", ["0", "1.5e-300", "1e010", str(2**64 - 1)])
def test_usable_number_is_kept(number):
    assert sanitized(number) == json.loads(number)
