"""Patroni's rarely changing keys, as values.

A write whose outcome is unknown can take effect until its value gets a newer version. So every write names the version
that it replaces, and `settle` forces a newer one.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection
from contextlib import suppress

from .. import Client, Conflict, Error, Value

# Returns a client whose timeout is the time that an operation has left.
Budget = Callable[[], Client]

MAX_TEXT_BYTES = 32768
# The text of a key that Patroni sees as absent. Unlike a deletion, it has a version that a write can name.
ABSENT = "null"
# A JSON member, an assignment or a URL with a literal password. `PGPASSWORD=$(cat file)` is none.
PASSWORD = re.compile(
    r'passw(or)?d"\s*:\s*"[^"]|passw(or)?d\s*=\s*[\\"\']*[^\s\\"\'$`,}]|://[^\s/:@"]+:[^\s/@"$]+@', re.I
)


class Keys:
    def __init__(self, prefix: str) -> None:
        self._prefix = prefix
        # Each key and version that a write may still replace.
        self._doubts: set[tuple[str, int]] = set()

    def read_all(self, client: Budget) -> dict[str, Value]:
        return {value.name.removeprefix(self._prefix): value for value in client().values.list(self._prefix)}

    def read(self, client: Budget, key: str) -> Value:
        return client().values.get(self._prefix + key) or Value(self._prefix + key, 0, ABSENT)

    def write(self, client: Budget, key: str, text: str, version: int | None, force: bool) -> int:
        """Replaces that version, or the current one, and returns the new one."""
        if version is None:
            version = self.read(client, key).version
        force = force or (key, version) in self._doubts
        try:
            return client().values.put(self._prefix + key, text, version=version, force=force).version
        except Error as error:
            if error.outcome_unknown:
                self.doubt(key, version)
            raise

    def doubt(self, key: str, version: int) -> None:
        self._doubts.add((key, version))

    def settle(self, client: Budget, keys: Collection[str] | None = None) -> None:
        """Once this returns, each earlier write of these keys, or of all, has taken effect or never will."""
        for key, version in self._doubts.copy():
            if keys is None or key in keys:
                current = self.read(client, key)
                if current.version == version:
                    with suppress(Conflict):
                        self.write(client, key, current.text, version, force=True)
                self._doubts.discard((key, version))


def trim_history(text: str) -> str:
    """Drops the oldest timelines until the rest fits into a value."""
    kept: list[str] = []
    size = 1
    for line in reversed(json.loads(text)):
        encoded = json.dumps(line, separators=(",", ":"))
        size += len(encoded) + 1
        if size > MAX_TEXT_BYTES:
            break
        kept.append(encoded)
    return "[" + ",".join(reversed(kept)) + "]"
