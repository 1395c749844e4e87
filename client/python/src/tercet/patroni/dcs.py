"""Patroni's `AbstractDCS`: `leader` is a role, `members` and `status` are its statuses, and the other keys are values.

Patroni demotes a primary at once if a claim returns False, but tries failsafe mode first after a `DCSError`. So a claim
returns False only if the clouds refused it. A member's writes never raise, because it also writes during shutdown.
"""

from __future__ import annotations

import json
import logging
import re
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, TypeVar

from click import ClickException
from patroni.config import Config
from patroni.dcs import (
    AbstractDCS,
    Cluster,
    ClusterConfig,
    Failover,
    Leader,
    Member,
    Status,
    SyncState,
    TimelineHistory,
)
from patroni.exceptions import DCSError, PatroniFatalException
from patroni.postgresql.mpp import AbstractMPP
from patroni.utils import parse_int

from .. import Client, Error, Tenure, Value, roles
from ..verify.grants import HOLDER_NAME
from .keys import ABSENT, PASSWORD, Budget, Keys, trim_history

logger = logging.getLogger("patroni.dcs.tercet")
T = TypeVar("T")

DEFAULTS = Config.get_default_config()
SETTINGS = {"proxy", "tenant", "token"}
# Patroni copies these into the section.
INHERITED = {"namespace", "name", "scope", "loop_wait", "patronictl", "ttl", "retry_timeout"}
# The end of a lease is kept for stopping PostgreSQL.
DEMOTION_SECONDS = 2
# In failsafe mode, Patroni first tries twice for 2 s to reach the other members.
FAILSAFE_CHECK_SECONDS = 4
MIN_TIMEOUT_SECONDS = 0.3
MAX_STATUS_BYTES = 16384
MAX_STATUS_TTL_SECONDS = 3600
# Starts the text of `initialize` while a member creates the database.
BOOTSTRAPPING = "bootstrapping "
# The key that holds the cluster's exact `/NAMESPACE/SCOPE`, because several of those map to one role.
SCOPE = "scope"


class TercetError(DCSError, ClickException):
    """The state of the cluster is unknown. `patronictl` prints a `ClickException` without a traceback."""

    def __init__(self, message: str) -> None:
        DCSError.__init__(self, message)
        ClickException.__init__(self, message)


class _ThreadState(threading.local):
    """Patroni's REST API reads the cluster too, which must not change what its main loop has seen."""

    sync_version = 0
    renews = False


class Tercet(AbstractDCS):
    def __init__(self, config: dict[str, Any], mpp: AbstractMPP) -> None:
        super().__init__(config, mpp)
        if mpp.is_enabled():
            raise PatroniFatalException("Tercet does not support Citus")
        if not self._ctl and not HOLDER_NAME.fullmatch(self._name):
            raise PatroniFatalException(f"the name {self._name} must have 1 to 64 letters, digits, '_', '.' or '-'")
        self._client = _client(config)
        self._role = re.sub("[^a-z0-9]+", "-", self._base_path.removeprefix("/service/").lower()).strip("-")
        self._role_id = f"{self._client.tenant}/{self._role}"
        self._keys = Keys(f"patroni/{self._role}/")
        self._ttl = int(config.get("ttl") or DEFAULTS["ttl"])
        self._retry_timeout = int(config.get("retry_timeout") or DEFAULTS["retry_timeout"])
        self._thread = _ThreadState()
        self._watcher = threading.Thread(target=self._watch_leader, name="tercet-watch", daemon=True)
        self._tenure: Tenure | None = None
        self._member: dict[str, Any] | None = None
        self._is_first_read = not self._ctl
        self._is_first_sync_write = True
        # The version of `sync` on which a campaign rests, until it has been checked after the win.
        self._campaign_sync: int | None = None
        # This member's text for `initialize`, until it knows that it was written.
        self._bootstrap_claim: str | None = None
        # The text of SCOPE at the latest read.
        self._owner = ABSENT
        # The latest statuses that could be read.
        self._statuses: roles.Statuses | None = None

    @property
    def ttl(self) -> int:
        return self._ttl

    def set_ttl(self, ttl: int) -> None:
        if self._ttl != int(ttl):
            self._ttl = int(ttl)
            # The next loop must start before the lease that was granted for the old ttl ends.
            self.event.set()

    def set_retry_timeout(self, retry_timeout: int) -> None:
        self._retry_timeout = retry_timeout

    def _budget(self, reserve: float = 0) -> Budget:
        """Shares one `retry_timeout` among the requests of an operation.

        A loop has more operations than fit into `ttl`, so the leader's also end `reserve` before it must demote.
        """
        seconds, tenure = float(self._retry_timeout), self._tenure
        if self._thread.renews and tenure and (left := tenure.remaining()):
            seconds = min(seconds, left - self._demotion_seconds() - reserve)
        deadline = roles.now() + seconds
        return lambda: self._client.with_timeout(max(deadline - roles.now(), MIN_TIMEOUT_SECONDS))

    def _demotion_seconds(self) -> int:
        return DEMOTION_SECONDS + (FAILSAFE_CHECK_SECONDS if self.failsafe else 0)

    def _write_budget(self) -> Budget:
        """Leaves time for the next renewal."""
        return self._budget(reserve=self._retry_timeout)

    def _retry(self, operation: Callable[[Budget], T]) -> T:
        """Repeats an operation within its budget, because its failure demotes the primary."""
        client, first = self._budget(), None
        while True:
            try:
                return operation(client)
            except Error as error:
                if not error.retryable:
                    raise
                # The first error names the cause; the last one is often a mere timeout.
                first = first or error
                if client().timeout <= 2 * MIN_TIMEOUT_SECONDS:
                    raise first from None
                time.sleep(MIN_TIMEOUT_SECONDS)

    def _failure(self, message: str) -> TercetError:
        # Patroni does not log the text of a DCSError.
        logger.error("%s", message)
        return TercetError(message)

    @contextmanager
    def _trying(self, action: str) -> Iterator[None]:
        try:
            yield
        except Error as error:
            cause = str(error)
            if error.code == "unknown_lease":
                # The proxy's advice omits the lease, which cannot be changed later.
                command = f"tercet role create {self._role} --tenant {self._client.tenant} --lease 60s"
                cause = f"its role does not exist; check scope and tercet.tenant, or run `{command}`"
            raise self._failure(f"cannot {action}: {cause}") from None

    @contextmanager
    def _logging_failure(self, action: str) -> Iterator[None]:
        with suppress(TercetError), self._trying(action):
            yield

    def _require_lease(self, lease: float, ttl: int) -> None:
        if ttl > lease:
            raise self._failure(f"ttl {ttl} exceeds the lease of role {self._role_id}, {lease:g} s; lower ttl")

    def _require_scope(self, recorded: Value | None) -> None:
        self._owner = recorded.text if recorded else ABSENT
        if self._is_foreign():
            raise self._failure(
                f"role {self._role_id} belongs to the cluster {self._owner}, not to {self._base_path}; "
                "to join that cluster, use its exact namespace and scope; "
                "for a separate one, choose a scope that differs in more than case and punctuation"
            )

    def _is_foreign(self) -> bool:
        return self._owner not in (ABSENT, self._base_path)

    def _record_scope(self, client: Budget) -> None:
        recorded = self._keys.read(client, SCOPE)
        self._require_scope(recorded)
        if recorded.text == ABSENT:
            self._keys.write(client, SCOPE, self._base_path, recorded.version, force=False)
            self._owner = self._base_path

    # Reading

    def _load_cluster(
        self, path: str, loader: Callable[[Any], Cluster | dict[int, Cluster]]
    ) -> Cluster | dict[int, Cluster]:
        with self._trying(f"read cluster {self._role_id}"):
            return loader(path)

    def _mpp_cluster_loader(self, path: Any) -> dict[int, Cluster]:
        raise PatroniFatalException("Tercet does not support Citus")

    def _postgresql_cluster_loader(self, path: Any) -> Cluster:
        return self._retry(self._read_cluster)

    def _read_cluster(self, client: Budget) -> Cluster:
        # The role comes first: once it is free, the values contain all that its last holder wrote.
        leader = client().role(self._role).leader()
        if leader.state == "starting" and not self._ctl:
            # Otherwise Patroni would start a primary, fail to win the role, and demote it.
            message = f"waiting up to {leader.lease:g} s for the first election of role {self._role_id}"
            logger.info("%s", message)
            raise TercetError(message)
        if self._is_first_read and leader.name == self._name:
            # The leader may be a namesake in another scope.
            self._require_scope(self._keys.read(client, SCOPE))
            # The process before this one may have left a write behind.
            sync = self._keys.read(client, self._SYNC)
            if sync.text != ABSENT:
                self._keys.doubt(self._SYNC, sync.version)
        # These two say who may be promoted, so Patroni must not act on them while they can still change.
        self._keys.settle(client, (self._SYNC, self._FAILSAFE))
        values = self._keys.read_all(client)
        self._require_scope(values.get(SCOPE))
        values = {key: it for key, it in values.items() if key == self._SYNC or not self._is_absent(it)}
        cluster = _cluster(leader, values, self._read_statuses(client, leader))
        self._thread.sync_version = int(cluster.sync.version or 0)
        if self._thread.renews and leader.name != self._name:
            self._tenure = None
        if self._is_first_read:
            self._is_first_read = False
            self._resume(cluster)
        return cluster

    def _read_statuses(self, client: Budget, leader: roles.Leader) -> roles.Statuses:
        """The leader's loop can do with the previous statuses: the role and `sync` alone say who may take writes."""
        if not (self._statuses and self._thread.renews and leader.name == self._name):
            self._statuses = client().role(self._role).statuses()
            return self._statuses
        with self._logging_failure("read the members' statuses, so the previous ones stay in use"):
            # The renewal needs the other half.
            self._statuses = client().with_timeout(client().timeout / 2).role(self._role).statuses()
        return self._statuses

    def _resume(self, cluster: Cluster) -> None:
        self._member = next((dict(it.data) for it in cluster.members if it.name == self._name), None)
        was_promoted = self._member and self._member.get("role") in ("primary", "standby_leader")
        is_eligible = cluster.sync.is_empty or cluster.sync.matches(self._name, check_leader=True)
        if cluster.leader_name == self._name and not (was_promoted or is_eligible):
            # The process before this one may have died between its win and the check of `sync`, so fail that check.
            self._campaign_sync = 0

    def _is_absent(self, value: Value) -> bool:
        return value.text in (ABSENT, self._bootstrap_claim)

    def watch(self, leader_version: Any, timeout: float) -> bool:
        if self._watcher.ident is None:
            self._watcher.start()
        woken = super().watch(None, timeout)
        if woken:
            self.event.clear()
        return woken

    def _watch_leader(self) -> None:
        """Wakes a standby's loop when the leader changes."""
        token = 0
        while True:
            tenure = self._tenure
            if tenure and tenure.remaining():
                token = tenure.fencing_token
                time.sleep(roles.RETRY_SECONDS)
                continue
            try:
                leader = self._client.role(self._role).watch(token)
            except Error:  # The main loop reports it.
                time.sleep(roles.RETRY_SECONDS)
                continue
            if leader.fencing_token != token and leader.name != self._name:
                self.event.set()
            token = leader.fencing_token

    # The leader

    def attempt_to_acquire_leader(self) -> bool:
        with self._trying(f"acquire role {self._role_id}"):
            return self._retry(self._acquire)

    def take_leader(self) -> bool:
        with suppress(TercetError):
            return self.attempt_to_acquire_leader()
        return False

    def _update_leader(self, leader: Leader) -> bool:
        with self._trying(f"renew role {self._role_id}"):
            return self._retry(self._renew)

    def _renew(self, client: Budget) -> bool:
        tenure = client().role(self._role).session(self._name).renew(self._ttl)
        # As with etcd, a lease that expired since the read is no reason to demote if nobody else has won.
        return self._accept(client, tenure) if tenure else self._acquire(client)

    def _acquire(self, client: Budget) -> bool:
        # This is set first, because a campaign whose answer is lost may have won.
        self._campaign_sync = self._thread.sync_version
        self._tenure, self._is_first_sync_write = None, True
        tenure = client().role(self._role).session(self._name).acquire(self._ttl)
        return tenure is not None and self._accept(client, tenure)

    def _accept(self, client: Budget, tenure: Tenure) -> bool:
        # Patroni acts for `ttl`, whatever was granted.
        self._require_lease(tenure.valid_for, self._ttl)
        if self._campaign_sync is not None and self._keys.read(client, self._SYNC).version != self._campaign_sync:
            logger.warning("releasing role %s, because the synchronous standbys changed meanwhile", self._role_id)
            client().role(self._role).session(self._name).release(tenure)
            return False
        self._campaign_sync = None
        if tenure.remaining() <= self._demotion_seconds():
            raise self._failure(f"the grant of role {self._role_id} arrived too late")
        self._tenure, self._thread.renews = tenure, True
        return True

    def _delete_leader(self, leader: Leader) -> bool:
        tenure, self._tenure = self._tenure, None
        with self._logging_failure(f"release role {self._role_id}"):
            session = self._budget()().role(self._role).session(self._name)
            if tenure and session.release(tenure):
                return True
            # After a restart or a lost answer, only the proxy knows the latest grant.
            tenure = session.renew(self._ttl)
            return tenure is not None and session.release(tenure)
        return False

    # Statuses

    def touch_member(self, data: dict[str, Any]) -> bool:
        self._member, client = data, self._write_budget()
        if self._is_foreign() or not self._publish(client, {"member": data}, None):
            return False
        # Every loop ends here, where a failure demotes nobody.
        with self._logging_failure("stop an earlier write"):
            self._keys.settle(client)
        if self._tenure and self._owner == ABSENT:
            # The cluster was initialized without the key. Only its leader adds it, so a newcomer cannot shut it out.
            with self._logging_failure("record the scope"):
                self._record_scope(client)
        return True

    def _write_status(self, value: str) -> bool:
        tenure, positions = self._tenure, json.loads(value)
        status = {"member": self._member, "status": positions}
        # `maximum_lag_on_failover` needs the leader's position, so that is published even if the slots do not fit.
        if len(json.dumps(status)) > MAX_STATUS_BYTES and positions.pop("slots", None):
            logger.error("standbys cannot advance their slots: the positions exceed %d bytes", MAX_STATUS_BYTES)
        return tenure is not None and self._publish(self._write_budget(), status, tenure.fencing_token)

    def _write_leader_optime(self, last_lsn: str) -> bool:
        """Only Patroni before 2.1 reads this key, and it cannot use Tercet."""
        return True

    def _publish(self, client: Budget, status: object, token: int | None) -> bool:
        with self._logging_failure("publish the member's status"):
            ttl = min(self._ttl, MAX_STATUS_TTL_SECONDS)
            client().role(self._role).publish_status(self._name, status, ttl=ttl, fencing_token=token)
            return True
        return False

    # Values

    def _write(self, key: str, text: str, version: int | None = None, force: bool = False) -> int:
        """Returns the new version, or 0 after a failure. Raises in `patronictl`, which takes 0 for a conflict."""
        try:
            with self._trying(f"write {key}"):
                return self._keys.write(self._write_budget(), key, text, version, force)
        except TercetError:
            if not self._ctl:
                return 0
            # `patronictl` has no next loop.
            with self._logging_failure(f"stop the write of {key}, which may still take effect"):
                self._keys.settle(self._budget())
            raise

    def initialize(self, create_new: bool = True, sysid: str = "") -> bool:
        with self._logging_failure("initialize the cluster"):
            client = self._write_budget()
            self._require_lease(client().role(self._role).leader().lease, self._ttl)
            current = self._keys.read(client, self._INITIALIZE)
            if create_new and not self._is_absent(current):
                return False
            self._record_scope(client)
            # If the answer is lost, this member recognises its claim and repeats it. Otherwise all would wait forever.
            self._bootstrap_claim = self._bootstrap_claim or f"{BOOTSTRAPPING}{self._name} {uuid.uuid4()}"
            self._keys.write(client, self._INITIALIZE, sysid or self._bootstrap_claim, current.version, force=False)
            self._bootstrap_claim = None
            return True
        return False

    def cancel_initialization(self) -> bool:
        return bool(self._write(self._INITIALIZE, ABSENT, force=True))

    def set_config_value(self, value: str, version: int | None = None) -> bool:
        # `patronictl` would report False as a concurrent change.
        with (self._trying if self._ctl else self._logging_failure)("write config"):
            if PASSWORD.search(value):
                raise self._failure(
                    "the dynamic configuration contains a password, which every cloud could read forever; "
                    "move that setting to each member's own configuration"
                )
            ttl = parse_int(_object(value).get("ttl")) or DEFAULTS["ttl"]
            self._require_lease(self._write_budget()().role(self._role).leader().lease, ttl)
            return bool(self._write(self._CONFIG, value, version))
        return False

    def set_failover_value(self, value: str, version: int | None = None) -> bool:
        return bool(self._write(self._FAILOVER, value, version))

    def set_history_value(self, value: str) -> bool:
        return bool(self._write(self._HISTORY, trim_history(value)))

    def _write_failsafe(self, value: str) -> bool:
        return bool(self._write(self._FAILSAFE, value))

    def set_sync_state_value(self, value: str, version: int | None = None) -> int | bool:
        # No version means that Patroni saw no key. A promotion waits for the first write, so the rate must not stop it.
        written = self._write(self._SYNC, value, version or 0, force=self._is_first_sync_write)
        if written:
            self._is_first_sync_write = False
        return written or False

    def delete_sync_state(self, version: int | None = None) -> bool:
        return bool(self._write(self._SYNC, ABSENT, version, force=True))

    def delete_cluster(self) -> bool:
        """Raises after a failure, because `patronictl remove` ignores the result."""
        with self._trying(f"remove cluster {self._role_id}"):
            self._client.role(self._role).clear_statuses()
            for value in self._keys.read_all(self._budget()).values():
                self._client.values.delete(value.name)
        return True


def _client(config: dict[str, Any]) -> Client:
    if unknown := sorted(config.keys() - SETTINGS - INHERITED):
        raise PatroniFatalException(f"tercet.{unknown[0]} is no setting; use {', '.join(sorted(SETTINGS))}")
    if not config.get("proxy"):
        raise PatroniFatalException("set tercet.proxy to the socket or the URL of `tercet proxy`")
    try:
        return Client(config["proxy"], tenant=str(config.get("tenant", "default")), token=config.get("token"))
    except (TypeError, ValueError) as error:
        raise PatroniFatalException(f"tercet.proxy: {error}") from None


def _cluster(role: roles.Leader, values: dict[str, Value], statuses: roles.Statuses) -> Cluster:
    def parse(key: str, parser: Callable[[int, str], Any]) -> Any:
        return parser(values[key].version, values[key].text) if key in values else None

    members = [Member(it.version, it.candidate, None, data) for it in statuses.current if (data := _part(it, "member"))]
    leader = None
    if role.name:
        member = next((it for it in members if it.name == role.name), Member(-1, role.name, None, {}))
        leader = Leader(role.fencing_token, None, member)
    return Cluster(
        parse("initialize", lambda _, text: "" if text.startswith(BOOTSTRAPPING) else text),
        parse("config", ClusterConfig.from_node),
        leader,
        Status.from_node(_part(statuses.last_holder, "status")),
        members,
        parse("failover", Failover.from_node),
        parse("sync", SyncState.from_node) or SyncState.empty(),
        parse("history", TimelineHistory.from_node),
        parse("failsafe", lambda _, text: _object(text)),
        {},
    )


def _part(status: roles.Status | None, name: str) -> dict[str, Any] | None:
    """Another program may publish any JSON for the role."""
    part = status.data.get(name) if status and isinstance(status.data, dict) else None
    return part if isinstance(part, dict) else None


def _object(text: str) -> dict[str, Any]:
    with suppress(ValueError):
        if isinstance(parsed := json.loads(text), dict):
            return parsed
    return {}
