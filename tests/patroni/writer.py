"""Writes to every member all the time, and checks what they acknowledged."""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

import psycopg
from network import CheckError
from psycopg.rows import TupleRow

PAUSE_SECONDS = 0.1
INSERT = """
    INSERT INTO rows VALUES (%s) RETURNING left(pg_walfile_name(pg_current_wal_lsn()), 8)
"""


class Member(Protocol):
    name: str
    # The folder of PostgreSQL's socket.
    folder: Path


def connect(member: Member, commit: str = "on") -> psycopg.Connection[TupleRow]:
    """Uses the Unix socket, so that a member that is cut off still has clients."""
    options = f"-c synchronous_commit={commit}"
    return psycopg.connect(host=str(member.folder), user="postgres", autocommit=True, options=options)


@dataclass(frozen=True)
class Write:
    row: str
    member: str
    timeline: int
    sent: float
    acknowledged: float


class Writer:
    """One client for each member. It never cancels a commit, because PostgreSQL would report that as a success."""

    def __init__(self, members: Sequence[Member], commit: str) -> None:
        self.writes: list[Write] = []
        for member in members:
            threading.Thread(target=self._write, args=(member, commit), daemon=True).start()

    def _write(self, member: Member, commit: str) -> None:
        rows = (f"{member.name}/{commit}/{number}" for number in itertools.count())
        while True:
            with contextlib.suppress(psycopg.Error), connect(member, commit) as connection:
                # A standby would log each refusal.
                connection.execute("SET log_min_messages = fatal")
                for row in rows:
                    sent = time.monotonic()
                    with contextlib.suppress(psycopg.errors.ReadOnlySqlTransaction):
                        [(timeline,)] = connection.execute(INSERT, [row]).fetchall()
                        self.writes.append(Write(row, member.name, int(timeline, 16), sent, time.monotonic()))
                    time.sleep(PAUSE_SECONDS)
            time.sleep(3 * PAUSE_SECONDS)

    def since(self, start: float) -> list[Write]:
        return [write for write in self.writes if write.sent >= start]


def check_one_primary(writes: list[Write]) -> None:
    """Each timeline has one member, which acknowledges no write that was sent after a later timeline's first."""
    first: dict[int, Write] = {}
    for write in sorted(writes, key=lambda it: it.acknowledged):
        first.setdefault(write.timeline, write)
        for other in first.values():
            shared = other.timeline == write.timeline and other.member != write.member
            if shared or (other.timeline > write.timeline and other.acknowledged < write.sent):
                raise CheckError(f"two primaries at once: {other} and {write}")


def check_nothing_lost(writes: list[Write], primary: Member) -> None:
    acknowledged = {write.row for write in writes}
    with connect(primary) as connection:
        lost = acknowledged - {row for (row,) in connection.execute("SELECT id FROM rows")}
    if lost:
        raise CheckError(f"{primary.name} lacks {len(lost)} acknowledged rows, such as {min(lost)}")
