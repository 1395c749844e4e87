"""The DCS on a real cluster, without PostgreSQL. Faults are injected between the module and the proxy."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from conftest import LEASE, Proxy, eventually, unique
from patroni.dcs import AbstractDCS, get_dcs
from patroni.exceptions import DCSError, PatroniFatalException

from tercet import Client, Conflict, Error, roles
from tercet.patroni.keys import MAX_TEXT_BYTES, PASSWORD
from tercet.transport import Transport

A, B = "pg_1", "DB2.example.com"
Start = Callable[..., AbstractDCS]


@pytest.fixture
def start(client: Client, proxy: Proxy, scope: str) -> Iterator[Start]:
    def start(name: str, **settings: object) -> AbstractDCS:
        config = {"name": name, "scope": scope, "ttl": LEASE, "tercet": {"proxy": proxy.socket}}
        dcs = get_dcs(config | settings)
        dcs.get_cluster()
        return dcs

    eventually(lambda: client.role(scope).leader().state == "free")
    yield start
    for name in (A, B):
        client.call("POST", f"/v1/tenants/default/roles/{scope}/sessions/{name}/release", {})
    start("ctl", patronictl=True).delete_cluster()


@contextmanager
def unanswered(method: str, part: str) -> Iterator[list[Callable[[], bytes]]]:
    """Holds back the matching requests, which the test can deliver later."""
    held: list[Callable[[], bytes]] = []
    original = Transport.send

    def send(transport: Transport, verb: str, path: str, body: object = None, wait: float = 0) -> bytes:
        if verb != method or part not in path:
            return original(transport, verb, path, body, wait=wait)
        held.append(lambda: original(transport, verb, path, body))
        raise Error("outcome_unknown", "held back", outcome_unknown=True)

    with patch.object(Transport, "send", send):
        yield held


def test_the_validator_knows_the_section(tmp_path: Path) -> None:
    (tmp_path / "patroni.yml").write_text("scope: pg\ntercet: {tenant: shop}")
    command = [sys.executable, "-m", "tercet.patroni", "--validate-config", "patroni.yml"]
    assert "tercet.proxy" in subprocess.run(command, cwd=tmp_path, capture_output=True, text=True).stderr


@pytest.mark.parametrize(
    "wrong",
    [
        {"tercet": {}},
        {"tercet": {"proxy": "p", "tennant": "a"}},
        {"name": "a b"},
        {"citus": {"group": 0, "database": "d"}},
    ],
)
def test_wrong_settings_stop_patroni(wrong: dict[str, Any]) -> None:
    config = {"name": A, "scope": "pg", "tercet": {"proxy": "p"}}
    assert get_dcs(config).ttl == 30
    with pytest.raises(PatroniFatalException):
        get_dcs(config | wrong)


def test_only_literal_passwords_are_recognised() -> None:
    for secret in ({"password": "x"}, "host=a password=x", 'ldapbindpasswd="x"', "postgres://u:x@h"):
        assert PASSWORD.search(json.dumps({"a": secret}))
    for harmless in ({"password_encryption": "md5"}, "host all all all password", 'PGPASSWORD="$(cat f)" psql'):
        assert not PASSWORD.search(json.dumps({"a": harmless}))


def test_a_cluster_is_bootstrapped_handed_over_and_removed(start: Start) -> None:
    a, b = start(A), start(B)
    assert a.initialize() and not b.initialize()
    assert a.get_cluster().initialize == ""
    assert a.initialize(create_new=False, sysid="7000000000")
    assert a.touch_member({"state": "running"})
    assert a.take_leader() and not b.attempt_to_acquire_leader()
    assert a.update_leader(a.get_cluster(), 100, failsafe={A: "url"})
    seen = b.get_cluster()
    assert seen.leader and seen.leader.data == {"state": "running"}
    assert (seen.initialize, seen.leader.name, seen.failsafe) == ("7000000000", A, {A: "url"})

    assert b.watch(seen.leader.version, 60)
    assert a.delete_leader(seen.leader, 200) and a.touch_member({"state": "stopped"})
    assert b.watch(seen.leader.version, 60)
    assert b.get_cluster().status.last_lsn == 200
    assert b.attempt_to_acquire_leader()
    assert not a.update_leader(seen, 300)
    assert b.delete_leader(b.get_cluster().leader) and b.delete_cluster()
    assert not b.get_cluster()


def test_a_member_waits_for_a_new_role_but_patronictl_does_not(start: Start, client: Client) -> None:
    name = unique()
    client.call("PUT", f"/v1/objects/role/default/prod-{name}-x", {"lease": "300s"})
    with pytest.raises(DCSError, match="first election"):
        start(A, namespace="/prod/", scope=name + "_X")
    assert not start(A, namespace="/prod/", scope=name + "_X", patronictl=True).get_cluster()
    with pytest.raises(DCSError, match=f"tercet role create {name} --tenant default --lease ") as refusal:
        start(A, scope=name)
    assert str(refusal.value).count("role create") == 1


def test_a_second_scope_with_the_same_role_is_refused(start: Start, client: Client, scope: str) -> None:
    other = scope.upper().replace("-", "_")
    a, early = start(A), start(A, scope=other)
    assert a.initialize() and a.cancel_initialization()
    assert not early.initialize()
    assert a.initialize(sysid="7") and a.take_leader() and a.write_sync_state(A, None, 0)
    assert a.touch_member({"state": "running"})
    before = client.values.list(f"patroni/{scope}/")

    refusal = f"belongs to the cluster /service/{scope}, not to /service/{other};"
    for name, settings in ((A, {}), (B, {}), ("ctl", {"patronictl": True})):
        with pytest.raises(DCSError, match=refusal):
            start(name, scope=other, **settings)
    with pytest.raises(DCSError, match="not to /test/"):
        start(B, namespace="/test/", scope=scope.removeprefix("test-"))
    with pytest.raises(DCSError, match=refusal):
        early.get_cluster()
    assert not early.touch_member({"state": "stopped"})
    assert client.values.list(f"patroni/{scope}/") == before
    assert [it.data for it in start(B, namespace="service").get_cluster().members] == [{"state": "running"}]

    assert a.delete_leader(a.get_cluster().leader) and a.delete_cluster()
    assert not early.get_cluster() and early.initialize() and early.delete_cluster()


def test_only_the_leader_records_the_scope_of_an_existing_cluster(start: Start, client: Client, scope: str) -> None:
    client.values.put(f"patroni/{scope}/initialize", "7")
    a, other = start(A), start(B, scope=scope.upper())
    assert not other.initialize() and other.touch_member({"state": "stopped"})
    assert a.take_leader() and a.touch_member({"state": "running"})
    assert a.get_cluster().initialize == "7"
    with pytest.raises(DCSError, match="belongs to the cluster"):
        other.get_cluster()


def test_the_leader_survives_a_restart_of_patroni_and_the_proxy(start: Start, proxy: Proxy) -> None:
    a = start(A)
    assert a.take_leader()
    before = a.get_cluster()
    proxy.kill()
    with ThreadPoolExecutor() as supervisor:
        restarted = supervisor.submit(proxy.start)
        assert a.update_leader(before, None)
        restarted.result()
    a = start(A)
    assert a.update_leader(before, None)
    assert a.get_cluster().leader == before.leader
    assert start(A).delete_leader(before.leader)


@pytest.mark.parametrize("answer_is_lost", [False, True])
def test_a_winner_releases_the_role_if_sync_changed_since_its_read(start: Start, answer_is_lost: bool) -> None:
    a, b = start(A), start(B)
    assert a.write_sync_state(A, None, 0)
    with ThreadPoolExecutor() as rest_api:
        rest_api.submit(b.get_cluster).result()
    if answer_is_lost:
        with unanswered("POST", "/acquire") as held, pytest.raises(DCSError):
            b.attempt_to_acquire_leader()
        held[0]()
        assert not b.update_leader(b.get_cluster(), None)
    else:
        assert not b.attempt_to_acquire_leader()
    assert b.get_cluster().is_unlocked()
    assert b.attempt_to_acquire_leader()


def test_neither_a_restart_nor_a_lost_release_skips_the_check_of_sync(start: Start) -> None:
    a, b = start(A), start(B)
    assert a.write_sync_state(A, None, 0)
    with unanswered("POST", "/release"):
        with pytest.raises(DCSError):
            b.attempt_to_acquire_leader()
        cluster = b.get_cluster()
        with pytest.raises(DCSError):
            b.update_leader(cluster, None)
    assert not start(B).update_leader(cluster, None)


def test_patroni_reads_nothing_until_a_late_write_of_sync_is_stopped(start: Start) -> None:
    a = start(A)
    with unanswered("PUT", "sync") as held:
        assert not a.write_sync_state(A, [B], 0)
        with pytest.raises(DCSError):
            a.get_cluster()
    sync = a.get_cluster().sync
    with pytest.raises(Conflict):
        held[0]()
    assert sync.is_empty and a.write_sync_state(A, None, 0, sync.version)


def test_a_restart_stops_a_late_write_of_sync(start: Start) -> None:
    a = start(A)
    assert a.take_leader() and (sync := a.write_sync_state(A, None, 0))
    with unanswered("PUT", "sync") as held:
        assert not a.write_sync_state(A, [B], 0, sync.version)
    start(A)
    with pytest.raises(Conflict):
        held[0]()


def test_a_switchover_that_was_reported_as_failed_does_not_happen_later(start: Start) -> None:
    a = start(A)
    with unanswered("PUT", "failover") as held:
        assert not a.manual_failover(A, B)
    assert a.touch_member({"state": "running"})
    with pytest.raises(Conflict):
        held[0]()
    assert a.get_cluster().failover is None


def test_a_bootstrap_goes_on_after_a_lost_answer_and_can_be_cancelled(start: Start) -> None:
    a, b = start(A), start(B)
    with unanswered("PUT", "initialize") as held:
        assert not a.initialize()
    held[0]()
    assert (a.get_cluster().initialize, b.get_cluster().initialize) == (None, "")
    assert not b.initialize() and a.initialize()
    assert a.cancel_initialization() and b.initialize()


def test_a_ttl_above_the_lease_and_a_password_are_refused(start: Start) -> None:
    a = start(A)
    for config in ({"ttl": LEASE + 1}, {"ttl": LEASE, "password": "x"}):
        assert not a.set_config_value(json.dumps(config))
    assert a.set_config_value(json.dumps({"ttl": LEASE})) and a.take_leader()
    with pytest.raises(DCSError, match="contains a password"):
        start("ctl", patronictl=True).set_config_value('{"password": "x"}')
    a.set_ttl(LEASE + 1)
    assert not a.initialize()
    with pytest.raises(DCSError, match="exceeds the lease"):
        a.update_leader(a.get_cluster(), None)


def test_patronictl_names_the_cause_of_a_refused_write(start: Start) -> None:
    config = json.dumps({"comment": "x" * MAX_TEXT_BYTES})
    assert not start(A).set_config_value(config)
    with pytest.raises(DCSError, match="too_large"):
        start("ctl", patronictl=True).set_config_value(config)


def test_only_the_leader_goes_on_when_the_statuses_cannot_be_read(start: Start) -> None:
    a, b = start(A), start(B, retry_timeout=3)
    assert a.touch_member({"state": "running"}) and b.touch_member({"state": "running"}) and a.take_leader()
    members = a.get_cluster().members
    assert {it.name for it in members} == {A, B} and a.write_sync_state(A, [B], 0)
    with unanswered("GET", "/statuses"):
        cluster = a.get_cluster()
        assert cluster.members == members and cluster.sync.voters == [B]
        assert a.update_leader(cluster, 100)
        with pytest.raises(DCSError):
            b.get_cluster()
        assert a.delete_leader(cluster.leader)
        a.set_retry_timeout(3)
        with pytest.raises(DCSError):
            a.get_cluster()


def test_statuses_that_hang_leave_the_leader_time_to_renew(start: Start) -> None:
    a = start(A)
    assert a.take_leader()
    waited, timeouts = [0.0], []
    now, original = roles.now, Transport.send

    def hang(transport: Transport, verb: str, path: str, body: object = None, wait: float = 0) -> bytes:
        if "/statuses" in path:
            waited.append(transport.timeout)
            raise Error("proxy_unreachable", "timed out", retryable=True, outcome_unknown=True)
        if path.endswith("/renew"):
            timeouts.append(transport.timeout)
        return original(transport, verb, path, body, wait=wait)

    with patch.object(Transport, "send", hang), patch.object(roles, "now", lambda: now() + sum(waited)):
        for position in range(1, 4):
            assert a.update_leader(a.get_cluster(), position, failsafe={A: "url", B: "url"})
            assert not a.touch_member({"state": "running"})
    assert len(timeouts) == 3 and min(timeouts) > 3


@pytest.mark.parametrize(("failsafe", "check_seconds"), [(None, 0), ({A: "url", B: "url"}, 4)])
def test_a_leader_whose_requests_all_hang_learns_of_it_before_its_lease_ends(
    start: Start, failsafe: dict[str, str] | None, check_seconds: int
) -> None:
    a = start(A)
    assert a.take_leader() and a.update_leader(a.get_cluster(), None, failsafe=failsafe)
    clock = [roles.now()]

    def hang(transport: Transport, *_: object, wait: float = 0) -> bytes:
        if not wait:  # Otherwise it is the watcher of another test.
            clock.append(transport.timeout)
        raise Error("proxy_unreachable", "timed out", retryable=True, outcome_unknown=True)

    with patch.object(Transport, "send", hang), patch.object(roles, "now", lambda: sum(clock)):
        a.write_leader_optime(1)
        a.write_failsafe({A: "url"})
        a.write_sync_state(A, None, 0)
        a.set_history_value("[]")
        a.touch_member({})
        with pytest.raises(DCSError):
            a.get_cluster()
    assert sum(clock[1:]) + check_seconds < LEASE


def test_the_leaders_position_is_published_even_if_its_slots_do_not_fit(start: Start) -> None:
    a = start(A)
    assert a.take_leader() and a.update_leader(a.get_cluster(), 100, slots={"one": 1})
    assert a.get_cluster().status.slots == {"one": 1}
    assert a.update_leader(a.get_cluster(), 200, slots={f"slot_{n}": n for n in range(2000)})
    assert a.get_cluster().status.last_lsn == 200


def test_a_long_history_keeps_its_newest_timelines(start: Start) -> None:
    a = start(A)
    assert a.set_history_value(json.dumps([[n, n, "no recovery target specified"] for n in range(1, 2000)]))
    cluster = a.get_cluster()
    assert cluster.timeline == 2000
    assert cluster.history and MAX_TEXT_BYTES - 50 < len(cluster.history.value) <= MAX_TEXT_BYTES
