"""Moves BullMQ and Sidekiq to three nodes from a Redis that has only the commands of ElastiCache, while they run.

The service is a primary and a replica behind one address. During the move it drops the tool's subscription, and then
fails over. Every job that was acknowledged must run.

    python3 tests/ecosystem/apps/managed.py QUORATE
"""

from __future__ import annotations

import os
import socket
import sys
import threading
from contextlib import suppress
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parents[1]))
import packages
from moving import Move, running, wait
from support.cluster import Cluster, temporary_machine
from support.redis_server import recent_redis
from support.resp import LOOPBACK, Connection, ask
from support.skip import installed

# What the documents of ElastiCache list as restricted.
RESTRICTED = ("acl bgrewriteaof bgsave config debug failover migrate module psync replconf replicaof save shutdown "
              "slaveof sync")


def as_provider(port: int, *words: object) -> str:
    with Connection(port) as connection:
        connection.call("AUTH", "provider", "secret")
        return str(connection.call(*words))


class Endpoint:
    """Passes connections on to the primary, as the DNS name of a managed service does."""

    def __init__(self, primary: int) -> None:
        self.listener, self.primary = socket.create_server((LOOPBACK, 0)), primary
        self.port: int = self.listener.getsockname()[1]
        self.links: list[socket.socket] = []
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self) -> None:
        with suppress(OSError):
            while client := self.listener.accept()[0]:
                server = socket.create_connection((LOOPBACK, self.primary))
                self.links += [client, server]
                for ends in (client, server), (server, client):
                    threading.Thread(target=self.forward, args=ends, daemon=True).start()

    @staticmethod
    def forward(sender: socket.socket, receiver: socket.socket) -> None:
        receiver.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with suppress(OSError):
            while data := sender.recv(1 << 16):
                receiver.sendall(data)
        with suppress(OSError):
            receiver.shutdown(socket.SHUT_RDWR)

    def switch(self, primary: int) -> None:
        self.primary, links, self.links = primary, self.links, []
        for link in links:
            with suppress(OSError):
                link.shutdown(socket.SHUT_RDWR)


class ManagedMove(Move):
    title = "moving from a managed Redis"

    def __init__(self, quorate: str, place: Path, servers: list[int], nodes: list[int]) -> None:
        self.servers, self.endpoint = servers, Endpoint(servers[0])
        super().__init__(quorate, place, self.endpoint.port, nodes)

    def steps(self) -> int:
        (primary, replica), target, log = self.servers, ",".join(self.addresses), self.place / "follow.log"
        follow = [self.quorate, "import", self.redis_url, "--to", target, "--follow"]

        def wait_for_pass(number: int) -> None:
            wait(f"pass {number} of the copy", lambda: log.read_text().count("\nfollowing ") >= number)
            self.work("before")

        with self.stage("before", self.redis, ["now"]), running(follow, log, {}):
            wait_for_pass(1)
            as_provider(primary, "CLIENT", "KILL", "TYPE", "pubsub")
            wait_for_pass(2)
            as_provider(primary, "FAILOVER")
            wait("the failover", lambda: "role:master" in ask(replica, "INFO", "replication"))
            self.endpoint.switch(replica)
            wait_for_pass(3)
            self.tool("import", self.redis_url, "--to", target, "--cut-over")
            self.tool("compare", self.redis_url, self.addresses[0], "--strict")
        return self.nodes[1]


def checks(quorate: str) -> list[str]:
    redis_server = recent_redis()
    if not redis_server or not installed("sidekiq"):
        return []
    with temporary_machine() as machine:
        packages.for_node(machine.folder, HERE / "moving.mjs")
        servers, cluster = [machine.port(), machine.port()], Cluster(machine, quorate)
        flags = ["--bind", LOOPBACK, "--save", "", "--repl-diskless-sync-delay", 0, "--notify-keyspace-events", "AKE",
                 *"--masteruser provider --masterauth secret --user provider on >secret ~* &* +@all".split(),
                 *"--user default on nopass ~* &* +@all".split(), *(f"-{name}" for name in RESTRICTED.split())]
        machine.start(servers[0], redis_server, "--port", servers[0], *flags)
        machine.start(servers[1], redis_server, "--port", servers[1], *flags, "--replicaof", LOOPBACK, servers[0])
        cluster.start()
        wait("the replica", lambda: "master_link_status:up" in ask(servers[1], "INFO", "replication"))
        return ManagedMove(quorate, machine.folder, servers, cluster.ports).run()


if __name__ == "__main__":
    lines = checks(os.path.abspath(sys.argv[1]))
    print("\n".join(lines))
    sys.exit(any(line.startswith("FAILED") for line in lines))
