"""Clients that write at every node during an upgrade, and remember what was acknowledged."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from support.cluster import Cluster, Failed, Node, until
from support.resp import Connection, ErrorReply, Reply

# The pause between two writes of a client, which leaves processor time for the nodes.
PAUSE_SECONDS = 0.03
WRITES_MAX = 100_000
# The number of writes after which a client counts as working.
PROGRESS_WRITES = 10
# How long a copy may lag behind once the writes have stopped.
LAG_SECONDS = 30

# A request that reads an acknowledged write, and the reply that it must get.
Evidence = tuple[tuple[object, ...], Reply]


@dataclass(frozen=True)
class Workload:
    # A number, or the name of a level. The levels have no number that the last release and this one both know.
    db: int | str
    # Writes to the given key, which is new.
    write: Callable[[Connection, str], Evidence]


def expect(connection: Connection, wanted: Reply, *request: object) -> None:
    reply = connection.call(*request)
    if reply != wanted:
        raise Failed(f"port {connection.port} answered {request!r:.100} with {reply!r:.100}, not {wanted!r:.100}")


def set_string(connection: Connection, key: str) -> Evidence:
    expect(connection, "OK", "SET", key, key)
    return ("GET", key), key


def delete_string(connection: Connection, key: str) -> Evidence:
    expect(connection, "OK", "SET", key, key)
    expect(connection, key, "GET", key)
    expect(connection, 1, "DEL", key)
    return ("GET", key), None


STRINGS = [Workload(db, write) for db in (0, "quorum", "eventual") for write in (set_string, delete_string)]


class Client(threading.Thread):
    """Runs one workload at one node. It keeps its connection until an error occurs."""

    def __init__(self, node: Node, workload: Workload, login: tuple[str, ...]) -> None:
        super().__init__(name=f"{workload.write.__name__}:db{workload.db}:{node.port}", daemon=True)
        self.node, self.workload, self.login = node, workload, login
        self.keys = (f"app:{self.name}:{number}" for number in range(WRITES_MAX))
        self.acknowledged: list[Evidence] = []
        self.failure: Exception | None = None
        self.stopping = threading.Event()
        # A write that began before this time may fail, because its node was down.
        self.excused_until = 0.0
        self.began = 0.0

    def run(self) -> None:
        while not self.failure and not self.stopping.wait(PAUSE_SECONDS):
            try:
                self.connect_and_write()
            except (OSError, ErrorReply) as error:
                if self.began > self.excused_until:
                    self.failure = error
            except Exception as error:
                self.failure = error

    def connect_and_write(self) -> None:
        self.began = time.monotonic()
        with Connection(self.node.port) as connection:
            if self.login:
                expect(connection, "OK", "AUTH", *self.login)
            expect(connection, "OK", "SELECT", self.workload.db)
            while not self.stopping.is_set():
                self.acknowledged.append(self.workload.write(connection, next(self.keys)))
                # The time is taken before the pause, because a node can restart within it.
                self.began = time.monotonic()
                self.stopping.wait(PAUSE_SECONDS)


class Load:
    """Each workload at each node. An error reply or a broken connection fails the test unless its node is down."""

    def __init__(self, cluster: Cluster, workloads: list[Workload], login: tuple[str, ...] = ()) -> None:
        self.clients = [Client(node, workload, login) for node in cluster.nodes for workload in workloads]

    def __enter__(self) -> Load:
        for client in self.clients:
            client.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop_at(*{client.node for client in self.clients})
        self.check()

    def stop_at(self, *nodes: Node) -> None:
        clients = [client for client in self.clients if client.node in nodes]
        for client in clients:
            client.stopping.set()
        for client in clients:
            client.join()

    @contextmanager
    def down(self, *nodes: Node) -> Iterator[None]:
        """Allows errors at these nodes. Their clients keep trying, and their acknowledged writes still count."""
        clients = [client for client in self.clients if client.node in nodes]
        for client in clients:
            client.excused_until = float("inf")
        yield
        for client in clients:
            client.excused_until = time.monotonic()

    def check(self) -> None:
        if failures := [f"{client.name}: {client.failure!r}" for client in self.clients if client.failure]:
            raise Failed("\n".join(["clients have failed:", *failures]))

    def wait_for_progress(self, nodes: list[Node]) -> None:
        goals = {client: len(client.acknowledged) + PROGRESS_WRITES for client in self.clients if client.node in nodes}

        def is_reached() -> bool:
            self.check()
            return all(len(client.acknowledged) >= goal for client, goal in goals.items())

        until(is_reached, "every client writes")

    def acknowledged(self, db: int | str) -> list[Evidence]:
        return [write for client in self.clients if client.workload.db == db for write in client.acknowledged]

    def verify_node(self, node: Node) -> int:
        """Checks that the node's own copy has every acknowledged write. Returns their number."""
        with Connection(node.port) as connection:
            expect(connection, "OK", "READONLY")
            return sum(self.verify(connection, db) for db in {client.workload.db for client in self.clients})

    def verify(self, connection: Connection, db: int | str) -> int:
        """Checks that a server has every acknowledged write of one database. Returns their number."""
        return verify_writes(connection, db, self.acknowledged(db))


def verify_writes(connection: Connection, db: int | str, writes: list[Evidence]) -> int:
    expect(connection, "OK", "SELECT", db)
    missing, end = writes, time.monotonic() + LAG_SECONDS
    while missing := [(request, reply) for request, reply in missing if connection.call(*request) != reply]:
        if time.monotonic() > end:
            where = f"port {connection.port}, database {db}"
            raise Failed(f"{where}: {len(missing)} acknowledged writes are lost, such as {missing[:3]}")
        time.sleep(0.1)
    return len(writes)
