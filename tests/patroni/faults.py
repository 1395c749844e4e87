"""The faults. Each starts from a healthy database, and ends by repairing what it broke."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass

from database import LOOP_WAIT, TTL, Database
from network import CheckError, Machine, until
from stores import Tercet
from writer import check_nothing_lost, check_one_primary

# Long enough for a lease to expire and for a successor to take writes.
OUTAGE_SECONDS = 2 * TTL


def cut_off(database: Database, primary: Machine) -> None:
    database.switch.cut_sites.add(primary.site)
    database.await_failover(primary)
    database.switch.cut_sites.clear()


def kill_machine(database: Database, primary: Machine) -> None:
    primary.kill()
    database.await_failover(primary)
    primary.boot()


def kill(database: Database, primary: Machine) -> None:
    database.cloud(primary).kill()
    kill_machine(database, primary)
    database.cloud(primary).boot()


def pause(database: Database, primary: Machine) -> None:
    primary.pause()
    database.cloud(primary).pause()
    database.await_failover(primary)
    database.cloud(primary).resume()
    primary.resume()


def kill_proxy(database: Database, primary: Machine) -> None:
    primary.kill_service("proxy")
    database.await_failover(primary)
    primary.boot()


def restart_proxy(_: Database, primary: Machine) -> None:
    primary.kill_service("proxy")
    # Patroni's next loop begins without a proxy.
    time.sleep(LOOP_WAIT)
    primary.boot()
    time.sleep(OUTAGE_SECONDS)


def lose_cloud(database: Database, primary: Machine) -> None:
    database.cloud(primary).kill()
    time.sleep(OUTAGE_SECONDS)
    start = time.monotonic()
    until("a write succeeds without the cloud", lambda: bool(database.writer.since(start)))
    database.cloud(primary).boot()


def renew_another_cloud(database: Database, primary: Machine) -> None:
    assert isinstance(database.store, Tercet)
    database.store.renew(next(node for node in database.store.nodes if node.site != primary.site))
    database.settle()
    # A renewed cloud has forgotten its votes, so it abstains for one lease.
    time.sleep(OUTAGE_SECONDS)


def renew_then_lose_cloud(database: Database, primary: Machine) -> None:
    renew_another_cloud(database, primary)
    lose_cloud(database, primary)


def renew_then_kill(database: Database, primary: Machine) -> None:
    renew_another_cloud(database, primary)
    kill(database, primary)


@dataclass(frozen=True)
class Fault:
    inject: Callable[[Database, Machine], None]
    fails_over: bool
    tercet_only: bool = False


FAULTS = {
    "cut-off": Fault(cut_off, fails_over=True),
    "kill": Fault(kill, fails_over=True),
    "kill-machine": Fault(kill_machine, fails_over=True),
    "pause": Fault(pause, fails_over=True),
    "lose-cloud": Fault(lose_cloud, fails_over=False),
    "kill-proxy": Fault(kill_proxy, fails_over=True, tercet_only=True),
    "restart-proxy": Fault(restart_proxy, fails_over=False, tercet_only=True),
    "renew-then-lose-cloud": Fault(renew_then_lose_cloud, fails_over=False, tercet_only=True),
    "renew-then-kill": Fault(renew_then_kill, fails_over=True, tercet_only=True),
}


def survive(database: Database, primary: Machine, fault: Fault) -> tuple[Machine, float]:
    """Injects a fault and checks the result. Returns the primary, and the longest time without a commit."""
    start = database.writer.writes[-1].sent
    fault.inject(database, primary)
    primary = database.settle()
    check_nothing_lost(database.writer.writes, primary)
    check_one_primary(database.writer.writes)
    # With any store, a primary that wakes up commits locally until Patroni's next loop.
    if fault.inject is not pause:
        check_one_primary(database.local_writer.since(start))
    writes = database.writer.since(start)
    if not fault.fails_over and len({write.timeline for write in writes}) > 1:
        raise CheckError("the primary was demoted, although two clouds were healthy")
    times = sorted(write.acknowledged for write in writes)
    return primary, max(times[next_] - times[next_ - 1] for next_ in range(1, len(times)))
