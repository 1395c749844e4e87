"""Three Patroni members with quorum commit, one beside each node of the store."""

from __future__ import annotations

import json
import sys
import time
from pathlib import Path

import psycopg
from network import CheckError, Machine, Switch, until
from stores import SCOPE, Store
from writer import Writer, connect

TTL = 20
LOOP_WAIT = 5
SETTINGS = {
    "ttl": TTL,
    "loop_wait": LOOP_WAIT,
    "retry_timeout": 6,
    "synchronous_mode": "quorum",
    "synchronous_mode_strict": True,
    "postgresql": {"use_pg_rewind": True, "parameters": {"shared_buffers": "16MB", "wal_keep_size": "512MB"}},
}
STANDBYS = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'quorum'"


def configuration(member: Machine) -> dict[str, object]:
    newest = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    return {
        "scope": SCOPE,
        "name": member.name,
        "restapi": {"listen": f"{member.address}:8008", "connect_address": f"{member.address}:8008"},
        "bootstrap": {"dcs": SETTINGS, "initdb": ["data-checksums", "no-sync"]},
        "watchdog": {"mode": "off"},
        "postgresql": {
            "listen": f"{member.address}:5432",
            "connect_address": f"{member.address}:5432",
            "bin_dir": str(newest.parent),
            "data_dir": str(member.folder / "data"),
            "pgpass": str(member.folder / "pgpass"),
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
            "parameters": {"unix_socket_directories": str(member.folder)},
            "pg_hba": ["local all all trust", "host all,replication all 10.0.0.0/8 trust"],
            "basebackup": [{"checkpoint": "fast"}, "no-sync"],
        },
    }


class Database:
    def __init__(self, switch: Switch, store: Store) -> None:
        self.switch, self.store = switch, store
        self.members = [Machine(switch, f"pg_{node.name}", node.site, 2) for node in store.nodes]
        for member in self.members:
            file = member.folder / "patroni.yml"
            file.write_text(json.dumps(configuration(member) | store.admit(member)))
            member.services["patroni"] = [sys.executable, "-m", "patroni", file]
        for member in self.members:
            member.boot()
        with connect(self.primary()) as connection:
            connection.execute("CREATE TABLE rows (id text PRIMARY KEY)")
        self.writer = Writer(self.members, "on")
        # Quorum commit alone would hide a second primary, so this writer does not wait for standbys.
        self.local_writer = Writer(self.members, "local")

    def cloud(self, member: Machine) -> Machine:
        return self.store.nodes[self.members.index(member)]

    def primary(self) -> Machine:
        return until("the only primary has two quorum standbys", self._complete_primary)

    def _complete_primary(self) -> Machine | None:
        standbys = {}
        for member in self.members:
            try:
                with connect(member) as connection:
                    if connection.execute("SELECT pg_is_in_recovery()").fetchone() == (False,):
                        [(standbys[member],)] = connection.execute(STANDBYS).fetchall()
            except psycopg.OperationalError as error:
                raise CheckError(f"{member.name}: {error}") from error
        return next(iter(standbys)) if list(standbys.values()) == [2] else None

    def settle(self) -> Machine:
        """Waits until everything is healthy, and returns the primary just after it has renewed its lease."""
        until("the store is healthy", self.store.is_healthy)
        primary, start = self.primary(), time.monotonic()
        until("a write succeeds", lambda: bool(self.writer.since(start)))

        def loops() -> int:
            return (primary.folder / "patroni.log").read_text().count("the leader with the lock")

        # Patroni may need one more loop to record the standbys in the store.
        enough = loops() + 2
        until("the primary renews its lease", lambda: loops() >= enough, every=0.1)
        return primary

    def await_failover(self, old: Machine) -> None:
        """Waits for several of the successor's rows, so that an overlap with the old primary would be seen."""
        start = time.monotonic()
        until("a successor commits", lambda: sum(it.member != old.name for it in self.writer.since(start)) >= 20)
