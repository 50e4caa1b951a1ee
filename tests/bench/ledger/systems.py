"""The servers of a round: three nodes of quorate, or Redis with two replicas and three Sentinels."""

from __future__ import annotations

import socket
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from relay import Relay
from servers import ask

START_SECONDS = 60
# Set when the script is to end. Every round notices that when it next sleeps.
INTERRUPTED = threading.Event()


class Failed(Exception):
    """Raised if a round has no result."""


@dataclass(frozen=True)
class System:
    about: str
    # Whether the client watches for a failover, and Redis requires replicas.
    guarded: bool = True
    # The failure timeout of Sentinel. quorate has no such setting.
    down_after_ms: int | None = None
    wait: bool = False
    follower_fails: bool = False

    @property
    def sentinel(self) -> bool:
        return self.down_after_ms is not None


SYSTEMS = {
    "quorate": System("three nodes with the default settings; the leader fails"),
    "quorate-follower": System("the same; a follower fails", follower_fails=True),
    "redis": System("two replicas and three Sentinels, which suspect the primary after 5 s", False, 5000),
    "redis-guarded": System("after 0.5 s, with min-replicas-to-write and ioredis' failoverDetector", True, 500),
    "redis-wait": System("as guarded, and the application sends WAIT after each job", True, 500, wait=True),
}


@dataclass(frozen=True)
class Group:
    # For the client: the Sentinels, or the nodes with the victim first.
    ports: list[int]
    victim: subprocess.Popen[bytes]
    # The proxies that carry all replication, if the round has asked for them.
    relays: list[Relay]
    # Whether the servers agree again on who takes writes.
    recovered: Callable[[], bool]


def sleep(seconds: float) -> None:
    if INTERRUPTED.wait(seconds):
        raise Failed("interrupted")


def until(holds: Callable[[], bool], what: str, seconds: float = START_SECONDS) -> None:
    end = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > end:
            raise Failed(f"not within {seconds} s: {what}")
        sleep(0.1)


def takes_writes(port: int) -> bool:
    return ask(port, "SET", "ready", "yes") == "+OK\r\n"


class Machine:
    """The ports, processes and folder of a round. They are released when the stack exits."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self.stack, self.folder = stack, folder

    def port(self) -> int:
        """Reserves a port. It stays bound, so that no other round gets the port of a killed server."""
        held = self.stack.enter_context(socket.socket())
        held.bind(("127.0.0.1", 0))
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        return int(held.getsockname()[1])

    def relay(self, target: int) -> Relay:
        relay = Relay(target)
        self.stack.callback(relay.close)
        return relay

    def start(self, port: int, *command: object) -> subprocess.Popen[bytes]:
        home = self.folder / str(port)
        home.mkdir()
        with open(self.folder / f"{port}.log", "wb") as log:
            process = subprocess.Popen([str(word) for word in command], cwd=home, stdout=log, stderr=log)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process


def quorate(machine: Machine, program: str, system: System, relayed: bool) -> Group:
    ports = [machine.port() for _ in range(3)]
    relays = [machine.relay(port) for port in ports if relayed]
    names = [f"127.0.0.1:{port}" for port in [relay.port for relay in relays] or ports]
    nodes = {
        port: machine.start(port, program, port, "--peers", ",".join(names), "--advertise", name)
        for port, name in zip(ports, names)
    }

    def serve() -> bool:
        return all(takes_writes(port) for port, node in nodes.items() if node.returncode is None)

    def leads(port: int) -> bool:
        return "slots_led:0" not in ask(port, "INFO")

    until(serve, "the nodes form a cluster")
    ports.sort(key=leads, reverse=not system.follower_fails)
    return Group(ports, nodes[ports[0]], relays, serve)


def redis(machine: Machine, program: str, system: System, relayed: bool) -> Group:
    primary, *replicas = (machine.port() for _ in range(3))
    sentinels = [machine.port() for _ in range(3)]
    relays = [machine.relay(primary)] if relayed else []
    words = ["--bind", "127.0.0.1", "--save", "", "--appendonly", "yes", "--appendfsync", "always"]
    words += ["--repl-diskless-sync-delay", "0"]
    if system.guarded:
        words += ["--min-replicas-to-write", "1", "--min-replicas-max-lag", "1"]
    victim = machine.start(primary, program, "--port", primary, *words)
    until(lambda: ask(primary, "PING") == "+PONG\r\n", "the primary answers")
    source = relays[0].port if relays else primary
    for port in replicas:
        machine.start(port, program, "--port", port, *words, "--replicaof", "127.0.0.1", source)
    until(lambda: ask(primary, "INFO", "replication").count("state=online") == 2, "two replicas are online")
    for port in sentinels:
        settings = machine.folder / f"{port}.conf"
        settings.write_text(
            f"port {port}\nbind 127.0.0.1\nsentinel monitor jobs 127.0.0.1 {primary} 2\n"
            f"sentinel down-after-milliseconds jobs {system.down_after_ms}\nsentinel failover-timeout jobs 10000\n"
        )
        machine.start(port, program, settings, "--sentinel")

    def all_say(text: str) -> bool:
        return all(text in ask(port, "INFO", "sentinel") for port in sentinels)

    def recovered() -> bool:
        promoted = any(all_say(f"address=127.0.0.1:{port},") and takes_writes(port) for port in replicas)
        return promoted and "role:master" not in ask(primary, "INFO", "replication")

    until(lambda: all_say(f":{primary},slaves=2,sentinels=3"), "the Sentinels know each other")
    return Group(sentinels, victim, relays, recovered)
