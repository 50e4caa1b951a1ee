"""The servers of a round: three nodes of quorate, or Redis with two replicas and three Sentinels."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from dataclasses import dataclass

from relay import Relay
from support.cluster import Cluster, Machine, Node, until
from support.resp import ask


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


def takes_writes(port: int) -> bool:
    return ask(port, "SET", "ready", "yes") == "+OK\r\n"


def start_relay(machine: Machine, target: int) -> Relay:
    relay = Relay(target)
    machine.stack.callback(relay.close)
    return relay


def quorate(machine: Machine, program: str, system: System, relayed: bool) -> Group:
    cluster = Cluster(machine, program)
    relays = [start_relay(machine, port) for port in cluster.ports if relayed]
    for node, relay in zip(cluster.nodes, relays):
        node.name = f"127.0.0.1:{relay.port}"
    cluster.start()

    def serve() -> bool:
        return all(takes_writes(node.port) for node in cluster.nodes if node.process.returncode is None)

    cluster.nodes.sort(key=Node.leads, reverse=not system.follower_fails)
    return Group(cluster.ports, cluster.nodes[0].process, relays, serve)


def redis(machine: Machine, program: str, system: System, relayed: bool) -> Group:
    primary, *replicas = (machine.port() for _ in range(3))
    sentinels = [machine.port() for _ in range(3)]
    relays = [start_relay(machine, primary)] if relayed else []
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
