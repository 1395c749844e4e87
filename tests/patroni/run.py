"""Runs three Patroni members through faults, in a private network. Needs root, PostgreSQL, Patroni and psycopg 3.

examples:
  run.py --programs target/debug                      every fault once
  run.py --etcd --rounds 5 kill-machine kill          failover times on etcd
  run.py --programs target/release --steady 3600      an hour without faults
"""

from __future__ import annotations

import argparse
import os
import shutil
import statistics
import sys
import tempfile
import time
from pathlib import Path

from database import Database
from faults import FAULTS, Fault, survive
from network import CheckError, Machine, Switch, isolate
from stores import Etcd, Tercet

ROUND_TRIP_SECONDS = 0.04


def say(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, flush=True)


def inject(database: Database, names: list[str], rounds: int) -> None:
    gaps: dict[str, list[float]] = {name: [] for name in names}
    primary = database.settle()
    for name in names * rounds:
        say(f"{name}: the primary is {primary.name}")
        primary, gap = survive(database, primary, FAULTS[name])
        gaps[name].append(gap)
        say(f"{name}: no commit for {gap:.1f} s; {primary.name} has all {len(database.writer.writes)} rows")
    if rounds == 1:
        return
    for name, seconds in gaps.items():
        say(f"{name}: median {statistics.median(seconds):.1f} s, from {min(seconds):.1f} to {max(seconds):.1f} s")


def steady(database: Database, store: Tercet, seconds: int) -> None:
    def watch(_database: Database, _primary: Machine) -> None:
        start, first = time.monotonic(), store.height()
        while (left := start + seconds - time.monotonic()) > 0:
            time.sleep(min(left, 60))
            if (height := store.height()) != first:
                raise CheckError(f"the register grew from height {first} to {height}")
            say(f"after {time.monotonic() - start:.0f} s: height {height}, {len(database.writer.writes)} rows")

    _, gap = survive(database, database.settle(), Fault(watch, fails_over=False))
    say(f"the register did not grow; the longest time without a commit was {gap:.1f} s")


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    store = parser.add_mutually_exclusive_group(required=True)
    store.add_argument("--programs", type=lambda it: Path(it).resolve(), help="the folder with tercet and tercetd")
    store.add_argument("--etcd", action="store_true", help="use three etcd nodes instead")
    parser.add_argument("--rounds", type=int, default=1, help="how often to inject each fault")
    parser.add_argument("--steady", type=int, metavar="SECONDS", help="check that the register does not grow")
    parser.add_argument("--keep", action="store_true", help="keep the logs after a success too")
    parser.add_argument("faults", nargs="*", help=f"any of {', '.join(FAULTS)}; by default all")
    options = parser.parse_args()
    possible = [name for name, fault in FAULTS.items() if not (options.etcd and fault.tercet_only)]
    if not set(options.faults) <= set(possible):
        parser.error(f"the faults for this store are {', '.join(possible)}")
    if options.steady and (options.etcd or options.faults):
        parser.error("--steady takes neither --etcd nor faults")
    options.faults = options.faults or possible
    return options


def main() -> None:
    options = arguments()
    isolate()
    folder = tempfile.mkdtemp(prefix="tercet-patroni-")
    os.chdir(folder)
    os.environ["HOME"] = folder
    say(f"logs are in {folder}")
    try:
        switch = Switch(ROUND_TRIP_SECONDS)
        store = Etcd(switch) if options.etcd else Tercet(switch, options.programs)
        database = Database(switch, store)
        if options.steady and isinstance(store, Tercet):
            steady(database, store, options.steady)
        else:
            inject(database, options.faults, options.rounds)
    except CheckError as error:
        sys.exit(f"FAILED: {error}\nlogs are in {folder}")
    for machine in database.members + store.nodes:
        machine.kill()
    if not options.keep:
        shutil.rmtree(folder)
    say("passed")


if __name__ == "__main__":
    main()
