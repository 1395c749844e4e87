"""Writes to every member of the guide's database through its Unix socket, so that one that is cut off has clients too.

On SIGTERM, it fails if two members were primaries at once, or if an acknowledged row is lost.
"""

import contextlib
import signal
from dataclasses import dataclass
from pathlib import Path

from writer import Writer, check_nothing_lost, check_one_primary, connect


@dataclass
class Container:
    name: str
    folder: Path


def containers() -> list[Container]:
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (process / "cmdline").read_bytes().endswith(b"\0/start\0"):
                variables = dict(it.partition("=")[::2] for it in (process / "environ").read_text().split("\0"))
                found.append(Container(variables["TERCET_REPLICA"], process / "root/var/run/postgresql"))
    return found


def primary(members: list[Container]) -> Container:
    def is_primary(member: Container) -> bool:
        with connect(member) as connection:
            return connection.execute("SELECT pg_is_in_recovery()").fetchone() == (False,)

    [only] = filter(is_primary, members)
    return only


def main() -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    members = containers()
    assert len(members) == 3, members
    with connect(primary(members)) as connection:
        connection.execute("CREATE TABLE IF NOT EXISTS rows (id text PRIMARY KEY)")
        connection.execute("TRUNCATE rows")
    # Quorum commit alone would hide a second primary, so one writer does not wait for standbys.
    quorum, local = Writer(members, "on"), Writer(members, "local")
    print("writing", flush=True)
    signal.sigwait([signal.SIGTERM])
    check_one_primary(quorum.writes + local.writes)
    check_nothing_lost(quorum.writes, primary(members))
    for name in dict.fromkeys(write.member for write in local.writes):
        times = [write.acknowledged for write in local.writes if write.member == name]
        start = local.writes[0].acknowledged
        print(f"{name} was writable from second {times[0] - start:.1f} to {times[-1] - start:.1f}")


if __name__ == "__main__":
    main()
