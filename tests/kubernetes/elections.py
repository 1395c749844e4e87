"""Takes three stock electors, one in each cloud, through faults in a private network. Needs root and ./setup.

An elector leads from its log line about the election until its process ends. All use client-go's default timing.

example:
  target/kubernetes/bin/python3 tests/kubernetes/elections.py --programs target/debug --client go cut-cloud
"""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.with_name("patroni")))

from network import CheckError, Machine, Switch, isolate, until
from stores import Tercet

ROUND_TRIP_SECONDS = 0.04
SAMPLE_SECONDS = 0.02
# Longer than a grant, so a leader that stays this long has renewed.
STEADY_SECONDS = 20
PATIENCE_SECONDS = 120
ELECTED = "successfully acquired lease"
ELECTOR = Path(__file__).resolve().with_name("elector.py")


def say(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, flush=True)


def elector(client: str, kubeconfig: Path) -> list[str | Path]:
    if client == "python":
        return [sys.executable, ELECTOR, kubeconfig, client]
    return [
        Path(sys.executable).with_name("kube-controller-manager"),
        f"--kubeconfig={kubeconfig}",
        f"--leader-elect-resource-name={client}",
        "--leader-elect-resource-namespace=default",
        "--controllers=-serviceaccount-token",
        "--secure-port=0",
    ]


class Cluster(Tercet):
    def pods(self, switch: Switch, client: str, host: int, lease: str) -> list[Machine]:
        """Creates a role, and in each cloud a machine with a proxy and an elector."""
        access = Path.cwd() / f"{client}.toml"
        self._cli("role", "create", client, "--lease", lease)
        self._cli("account", "create", client, "--role", f"default/{client}", "--context-out", access)
        pods = [Machine(switch, f"{client}-{node.name}", node.site, host) for node in self.nodes]
        for pod in pods:
            settings = [f"TERCET_CONTEXT={access}", f"TERCET_STATE_DIR={pod.folder}"]
            pod.services["proxy"] = ["env", *settings, self._tercet, "proxy", "--kubernetes-listen", "7443"]
            pod.boot()
            kubeconfig = pod.folder / "proxy.kubeconfig"
            until("the proxy has written its kubeconfig", kubeconfig.exists)
            pod.services["elector"] = elector(client, kubeconfig)
        return pods


class Election:
    def __init__(self, switch: Switch, cluster: Cluster, pods: list[Machine]) -> None:
        self.switch, self.cluster, self.pods = switch, cluster, pods

    def node(self, pod: Machine) -> Machine:
        return self.cluster.nodes[pod.site - 1]

    def leader(self, ignored: Machine | None = None) -> Machine | None:
        elected = [pod for pod in self.pods if ELECTED in (pod.folder / "elector.log").read_text()]
        leaders = [pod for pod in elected if pod is not ignored and is_running(pod)]
        if len(leaders) > 1:
            raise CheckError(f"{' and '.join(pod.name for pod in leaders)} lead at once")
        return leaders[0] if leaders else None

    def wait(self, is_done: Callable[[Machine | None], bool], ignored: Machine | None = None) -> float:
        """Checks for two leaders until `is_done` accepts the leader, and returns how long that took."""
        start = time.monotonic()
        while not is_done(self.leader(ignored)):
            if time.monotonic() > start + PATIENCE_SECONDS:
                raise CheckError(f"the leader has not changed as expected in {PATIENCE_SECONDS} s")
            time.sleep(SAMPLE_SECONDS)
        return time.monotonic() - start

    def stays(self, pod: Machine | None) -> str:
        end = time.monotonic() + STEADY_SECONDS
        self.wait(lambda leader: leader is not pod or time.monotonic() > end)
        if self.leader() is not pod:
            raise CheckError("the leader has lost its lease")
        return "the leader stayed"

    def fails_over(self, pod: Machine) -> str:
        stopped = self.wait(lambda leader: leader is not pod)
        gap = self.wait(lambda leader: leader is not None)
        return f"the leader stopped after {stopped:.1f} s, and another led after {stopped + gap:.1f} s"

    def heal(self) -> Machine:
        """Ends all faults, restarts what has ended, and returns the leader."""
        self.switch.cut_sites.clear()
        for pod in self.pods:
            if not is_running(pod):
                pod.running.pop("elector", None)
                (pod.folder / "elector.log").write_text("")
        for machine in self.cluster.nodes + self.pods:
            machine.resume()
            machine.boot()
        until("Tercet is healthy", self.cluster.is_healthy)
        logs = [pod.folder / "elector.log" for pod in self.pods]
        self.wait(lambda leader: leader is not None and all(log.stat().st_size for log in logs))
        if not all(map(is_running, self.pods)) or not (leader := self.leader()):
            raise CheckError("an elector has exited without a fault")
        return leader


def is_running(pod: Machine) -> bool:
    return "elector" in pod.running and pod.running["elector"].poll() is None


def kill_node(election: Election, pod: Machine) -> str:
    election.node(pod).kill()
    return election.stays(pod)


def hang_node(election: Election, pod: Machine) -> str:
    election.node(pod).pause()
    return election.stays(pod)


def kill_cloud(election: Election, pod: Machine) -> str:
    election.node(pod).kill()
    pod.kill()
    return election.fails_over(pod)


def hang_cloud(election: Election, pod: Machine) -> str:
    """Stock electors have no fencing: one that wakes up leads until its own deadline. It must get no renewal."""
    election.node(pod).pause()
    pod.pause()
    elected = election.wait(lambda leader: leader is not None, ignored=pod)
    successor = election.leader(ignored=pod)
    election.node(pod).resume()
    pod.resume()
    stopped = election.wait(lambda leader: leader is successor and not is_running(pod), ignored=pod)
    return f"another led after {elected:.1f} s; the former leader stopped {stopped:.1f} s after it woke up"


def cut_cloud(election: Election, pod: Machine) -> str:
    election.switch.cut_sites.add(pod.site)
    return election.fails_over(pod)


def kill_proxy(election: Election, pod: Machine) -> str:
    pod.kill_service("proxy")
    return election.fails_over(pod)


def hang_proxy(election: Election, pod: Machine) -> str:
    pod.running["proxy"].send_signal(signal.SIGSTOP)
    return election.fails_over(pod)


def restart_proxy(election: Election, pod: Machine) -> str:
    pod.kill_service("proxy")
    pod.boot()
    return election.stays(pod)


COMMON = [kill_node, hang_node, kill_cloud, hang_cloud, cut_cloud, kill_proxy]
# Python's elector has no timeout, and exits at the first refused connection.
FAULTS = {"go": [*COMMON, hang_proxy, restart_proxy], "python": COMMON}


def main() -> None:
    names = {fault: fault.__name__.replace("_", "-") for fault in FAULTS["go"]}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--programs", required=True, type=lambda it: Path(it).resolve(), help="has tercet and tercetd")
    parser.add_argument("--client", choices=FAULTS, help="by default both")
    parser.add_argument("--lease", default="30s", help="the role's lease")
    parser.add_argument("faults", nargs="*", choices=names.values(), help="by default all")
    options = parser.parse_args()
    isolate()
    folder = tempfile.mkdtemp(prefix="tercet-kubernetes-")
    os.chdir(folder)
    os.environ["HOME"] = folder
    try:
        switch = Switch(ROUND_TRIP_SECONDS)
        cluster = Cluster(switch, options.programs)
        for host, client in enumerate([options.client] if options.client else FAULTS, 2):
            election = Election(switch, cluster, cluster.pods(switch, client, host, options.lease))
            leader = election.heal()
            for fault in FAULTS[client]:
                if not options.faults or names[fault] in options.faults:
                    say(f"{names[fault]} at {leader.name}")
                    say(f"  {fault(election, leader)}")
                    leader = election.heal()
            for pod in election.pods:
                pod.kill()
    except CheckError as error:
        sys.exit(f"FAILED: {error}\nlogs are in {folder}")
    for node in cluster.nodes:
        node.kill()
    shutil.rmtree(folder)
    say("passed")


if __name__ == "__main__":
    main()
