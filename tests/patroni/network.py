"""Machines as network namespaces, and a switch that delays or drops the packets between sites."""

from __future__ import annotations

import contextlib
import fcntl
import os
import select
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

INSIDE = "TERCET_PATRONI_LAB"
PATIENCE_SECONDS = 300
MTU = 9000
TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001


class CheckError(Exception):
    """The system did not do what it must."""


def run(*command: str | Path, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False)
    if done.returncode != 0:
        raise CheckError(f"{' '.join(map(str, command))} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def until(what: str, attempt: Callable[[], T | None], every: float = 1) -> T:
    """Repeats `attempt` until it returns something other than None or False."""
    deadline, reason = time.monotonic() + PATIENCE_SECONDS, ""
    while time.monotonic() < deadline:
        try:
            result = attempt()
            if result is not None and result is not False:
                return result
        except CheckError as error:
            reason = f": {error}"
        time.sleep(every)
    raise CheckError(f"waited {PATIENCE_SECONDS} s until {what}{reason}")


def isolate() -> None:
    """Runs this program again in new namespaces, so that no packet leaves them and every process ends with it."""
    if INSIDE not in os.environ:
        unshare = ["unshare", "--net", "--mount", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc"]
        # A shell is the first process, because it reaps orphans.
        shell = ["bash", "-c", 'trap "exit 130" INT; "$@" & wait $!', "lab"]
        environment = {"PATH": os.environ["PATH"], "LANG": "C.UTF-8", INSIDE: "1"}
        os.execvpe("unshare", [*unshare, *shell, sys.executable, "-B", *sys.argv], environment)
    for folder in "/run", "/dev/shm":
        run("mount", "-t", "tmpfs", "none", folder)


class Switch:
    """Forwards packets between TUN devices. The second byte of an address is its site."""

    def __init__(self, round_trip: float) -> None:
        self.cut_sites: set[int] = set()
        self.silent: set[str] = set()
        self._delay = round_trip / 2
        self._ports: dict[str, int] = {}
        self._poll = select.epoll()
        threading.Thread(target=self._forward, daemon=True).start()
        self.plug("10.9.0.1", None)

    def plug(self, address: str, namespace: str | None) -> None:
        port, device = os.open("/dev/net/tun", os.O_RDWR), f"port{len(self._ports)}"
        fcntl.ioctl(port, TUNSETIFF, struct.pack("16sH22x", device.encode(), IFF_TUN_NO_PI))
        if namespace:
            run("ip", "link", "set", device, "netns", namespace)
        steps = f"link set lo up\nlink set {device} mtu {MTU} txqueuelen 4000 up\naddr add {address}/8 dev {device}\n"
        run("ip", *(["-n", namespace] if namespace else []), "-batch", "-", stdin=steps)
        self._ports[address] = port
        self._poll.register(port, select.EPOLLIN)

    def _forward(self) -> None:
        delayed: deque[tuple[float, int, bytes]] = deque()
        while True:
            for port, _ in self._poll.poll(max(0, delayed[0][0] - time.monotonic()) if delayed else None):
                packet = os.read(port, MTU)
                source, target = socket.inet_ntoa(packet[12:16]), socket.inet_ntoa(packet[16:20])
                sites = {packet[13], packet[17]}
                if packet[0] >> 4 != 4 or target not in self._ports or self.silent & {source, target}:
                    continue
                if len(sites) == 1:
                    os.write(self._ports[target], packet)
                elif not sites & self.cut_sites:
                    delayed.append((time.monotonic() + self._delay, self._ports[target], packet))
            while delayed and delayed[0][0] <= time.monotonic():
                _, port, packet = delayed.popleft()
                os.write(port, packet)


class Machine:
    """A network namespace with a folder, and the services that start when it boots."""

    def __init__(self, switch: Switch, name: str, site: int, host: int) -> None:
        self.name, self.site, self.address = name, site, f"10.{site}.0.{host}"
        self.folder = Path.cwd() / name
        self.services: dict[str, list[str | Path]] = {}
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self._switch = switch
        self.folder.mkdir()
        run("ip", "netns", "add", name)
        switch.plug(self.address, name)

    def boot(self) -> None:
        """Starts each service that is not running."""
        self._switch.silent.discard(self.address)
        # PostgreSQL refuses to run as root, so the services see themselves as an ordinary user.
        enter = ["ip", "netns", "exec", self.name, "unshare", "--map-user=nobody"]
        for service, command in self.services.items():
            if service not in self.running:
                with (self.folder / f"{service}.log").open("ab") as log:
                    self.running[service] = subprocess.Popen([*enter, *command], stdout=log, stderr=log)

    def kill_service(self, service: str) -> None:
        process = self.running.pop(service)
        process.kill()
        process.wait()

    def pause(self) -> None:
        self._switch.silent.add(self.address)
        self._signal(signal.SIGSTOP)

    def resume(self) -> None:
        self._switch.silent.discard(self.address)
        self._signal(signal.SIGCONT)

    def kill(self) -> None:
        """As after a power cut, the other machines get no reset of their connections."""
        self.pause()
        self._signal(signal.SIGKILL)
        for service in list(self.running):
            self.kill_service(service)

    def _signal(self, number: signal.Signals) -> None:
        done: set[str] = set()
        while pids := set(run("ip", "netns", "pids", self.name).split()) - done:
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(pid), number)
            done |= pids
