"""Find the TLS files that pg_hosts.conf names (19 and later)."""

import re
from collections.abc import Iterable, Iterator

_FIELD = re.compile(r'(?:"[^"]*"|,\s*|[^\s"])+')


def files_of_hosts(lines: Iterable[str]) -> Iterator[str]:
    """Yield each line's certificate, key and CA file. A relative path starts from the data
    directory.
    """
    for line in lines:
        for field in _FIELD.findall(line.partition("#")[0])[1:4]:
            yield field.replace('"', "")
