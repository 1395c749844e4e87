"""A checker for `python::three_checkers_` in tests/tests. It confirms an event if one member of its payload is low.

Usage: checker.py SOCKET CLOUD MEMBER LIMIT FIRST_INVERTED
"""

from __future__ import annotations

import sys
import time

from tercet import Client, Decision, Error, WaitingEvent

socket, cloud, member, limit, first_inverted = sys.argv[1:]
reviewer = Client(socket, tenant="pay").reviewer(cloud)


def check(event: WaitingEvent) -> Decision:
    confirms = (event.payload[member] < int(limit)) != (event.payload["n"] >= int(first_inverted))
    return Decision(event, "confirm" if confirms else "reject", f"{member} is {event.payload[member]}")


while True:
    try:
        for result in reviewer.decide(map(check, reviewer.waiting())):
            print(result.error or f"{result.decision.verdict}ed {result.decision.event.id}", flush=True)
    except Error as error:
        if not error.retryable:
            raise
    time.sleep(0.1)
