"""The two stores in which Patroni keeps its state. Each has one node in each of three clouds."""

from __future__ import annotations

import re
import shutil
import ssl
import urllib.request
from abc import ABC, abstractmethod
from pathlib import Path

from network import CheckError, Machine, Switch, run, until

SCOPE = "pg"
CLOUD = """
[[clouds]]
name = "{0.name}"
weight = 1
region = "test"
nodes = [{{ id = "{0.name}-1", peer_addr = "{0.address}:7100", client_addr = "{0.address}:7200" }}]
"""


def get(request: urllib.request.Request | str, tls: ssl.SSLContext | None = None) -> str:
    try:
        with urllib.request.urlopen(request, timeout=30, context=tls) as response:
            return str(response.read(), "utf-8")
    except OSError as error:
        raise CheckError(str(error)) from error


class Store(ABC):
    def __init__(self, switch: Switch) -> None:
        self.nodes = [Machine(switch, name, site, 1) for site, name in enumerate(["aws", "azure", "gcp"], 1)]

    @abstractmethod
    def admit(self, member: Machine) -> dict[str, object]:
        """Gives a member access, and returns the store's section of its patroni.yml."""

    @abstractmethod
    def is_healthy(self) -> bool:
        """Whether all three nodes work."""


class Etcd(Store):
    def __init__(self, switch: Switch) -> None:
        super().__init__(switch)
        peers = ",".join(f"{node.name}=http://{node.address}:2380" for node in self.nodes)
        for node in self.nodes:
            node.services["etcd"] = [
                "etcd",
                f"--name={node.name}",
                f"--data-dir={node.folder}/data",
                f"--initial-cluster={peers}",
                f"--listen-peer-urls=http://{node.address}:2380",
                f"--initial-advertise-peer-urls=http://{node.address}:2380",
                f"--listen-client-urls=http://{node.address}:2379",
                f"--advertise-client-urls=http://{node.address}:2379",
            ]
            node.boot()
        until("etcd is healthy", self.is_healthy)

    def admit(self, member: Machine) -> dict[str, object]:
        return {"etcd3": {"hosts": [f"{node.address}:2379" for node in self.nodes]}}

    def is_healthy(self) -> bool:
        return all('"true"' in get(f"http://{node.address}:2379/health") for node in self.nodes)


class Tercet(Store):
    def __init__(self, switch: Switch, programs: Path) -> None:
        super().__init__(switch)
        self._tercet, self._tercetd = programs / "tercet", programs / "tercetd"
        self._folder = Path.cwd() / "federation"
        self._config = f"--config={self._folder}/cluster.toml"
        clouds = "[federation]\nquorum = 2\n" + "".join(map(CLOUD.format, self.nodes))
        run(self._tercetd, "create", "--data-dir", self._folder, "--config", "/dev/stdin", stdin=clouds)
        for node in self.nodes:
            node.services["tercetd"] = [self._tercetd, "run", self._config, "--node", f"{node.name}-1"]
            node.boot()
        until("Tercet is healthy", self.is_healthy)
        roots = [f"--root-key={self._folder}/roots/{node.name}.key" for node in self.nodes]
        self._cli("account", "recover", "admin", *roots)
        self._cli("tenant", "create", "default")
        self._cli("role", "create", SCOPE, "--lease", "30s")

    def _cli(self, *arguments: str | Path) -> str:
        return run(self._tercet, "--context", self._folder / "context.toml", "--timeout", "60s", *arguments)

    def admit(self, member: Machine) -> dict[str, object]:
        context, socket = member.folder / "access.toml", member.folder / "proxy.sock"
        rights = ["--role", f"default/{SCOPE}", "--values", f"default/patroni/{SCOPE}/"]
        self._cli("account", "create", f"member-{member.site}", *rights, "--context-out", context)
        member.services["proxy"] = [self._tercet, "--context", context, "proxy", "--socket", socket]
        return {"tercet": {"proxy": str(socket)}}

    def is_healthy(self) -> bool:
        return "All clouds are up" in self._cli("status")

    def renew(self, node: Machine) -> None:
        """Destroys a cloud's disks, and starts it in a new epoch."""
        node.kill()
        for disk in "raft", "state":
            shutil.rmtree(self._folder / "nodes" / f"{node.name}-1" / disk)
        until("the renewal is accepted", lambda: run(self._tercetd, "renew", self._config, "--cloud", node.name))
        node.boot()

    def height(self) -> int:
        """The number of blocks in the register."""
        tls = ssl.create_default_context(cafile=self._folder / "ca/client.pem")
        requests = [urllib.request.Request(f"https://{it.address}:7200/metrics") for it in self.nodes]
        metrics = "".join(get(request, tls) for request in requests)
        return max(map(int, re.findall(r"^tercet_register_height (\d+)", metrics, re.MULTILINE)))
