"""Measures how many events a second three Python checkers decide, each through its own proxy.

Usage: PYTHONPATH=client/python/src python3 client/python/benchmark.py FOLDER_OF_PROGRAMS [EVENTS]

It starts a cluster of one node for each cloud in a temporary folder. The time runs from the first submission until no
event is PENDING.
"""

from __future__ import annotations

import json
import multiprocessing
import os
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from tercet import Client, Decision

# Each cloud's checker rejects the multiples of its number.
RULES = {"aws": 2, "azure": 3, "gcp": 5}
BATCH = 256
POLL = 0.1


def check(socket: str, cloud: str) -> None:
    reviewer = Client(socket, tenant="pay").reviewer(cloud)
    while True:
        choices = (Decision(it, "confirm" if it.payload % RULES[cloud] else "reject") for it in reviewer.waiting())
        results = reviewer.decide(choices)
        for error in (result.error for result in results if result.error):
            print(f"{cloud}: {error}", file=sys.stderr)
        if not results:
            time.sleep(POLL)


def measure(programs: Path, count: int, folder: str, stack: ExitStack) -> None:
    def start(program: str, *arguments: str, ready: str) -> None:
        process = subprocess.Popen([programs / program, *arguments], cwd=folder, stdout=subprocess.PIPE, text=True)
        stack.enter_context(process)
        stack.callback(process.terminate)
        if not any(ready in line for line in process.stdout or ()):
            sys.exit(f"{program} did not start")

    def tercet(*arguments: str) -> str:
        command = [str(programs / "tercet"), "--context", ".tercet/context.toml", *arguments]
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True)
        return done.stdout if done.returncode == 0 else sys.exit(done.stderr)

    def proxy(account: str, *rights: str) -> str:
        tercet("account", "create", account, *rights, "--context-out", f"{account}.toml")
        start("tercet", "--context", f"{account}.toml", "proxy", "--socket", f"{account}.sock", ready="listening")
        return f"{folder}/{account}.sock"

    def levels(*options: str) -> Counter[str]:
        events = json.loads(tercet("event", "list", "--tenant", "pay", "--all", "-o", "json", *options))["events"]
        return Counter(event["level"] for event in events if not event["source"])

    start("tercetd", "up", "--nodes-per-cloud", "1", ready="SEALED")
    tercet("tenant", "create", "pay", "--confirmers")
    shop = Client(proxy("shop", "--right", "pay=operator"))
    checkers = []
    for cloud in RULES:
        checker = multiprocessing.Process(
            target=check, args=(proxy(f"at-{cloud}", "--confirms", f"pay/{cloud}"), cloud)
        )
        checker.start()
        stack.callback(checker.kill)
        checkers.append(checker)

    begun = time.monotonic()
    for first in range(0, count, BATCH):
        events = [{"id": str(n), "payload": n} for n in range(first, min(first + BATCH, count))]
        for result in shop.call("POST", "/v1/tenants/pay/events?wait=none", events)["results"]:
            if "error" in result:
                sys.exit(result["error"]["detail"])
    # The list is expensive, so it is read only once the last event is decided.
    last = f"/v1/tenants/pay/events/{count - 1}?verify=false"
    while shop.call("GET", last)["level"] == "PENDING" or levels("--level", "pending"):
        if not all(checker.is_alive() for checker in checkers):
            sys.exit("a checker has failed")
        time.sleep(POLL)
    seconds, found = time.monotonic() - begun, levels()

    rejected = sum(sum(n % rule == 0 for rule in RULES.values()) >= 2 for n in range(count))
    if (found["FINAL"] + found["SEALED"], found["QUARANTINED"]) != (count - rejected, rejected):
        sys.exit(f"{rejected} of {count} events should be rejected, but the levels are {dict(found)}")
    print(f"{count} events decided in {seconds:.1f} s, {rejected} of them rejected: {count / seconds:.0f} a second")


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        os.environ["TERCET_STATE_DIR"] = folder
        measure(Path(sys.argv[1]).resolve(), int(sys.argv[2]) if sys.argv[2:] else 5000, folder, stack)
