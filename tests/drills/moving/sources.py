"""Redis or Valkey in three setups, and the operations that an operator or a crash performs on them.

Each operation raises an exception if it does not work. Nothing here knows whether the source is being followed.
"""

import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from random import Random
from typing import Any

from support.cluster import Failed, Machine, sleep, until
from support.resp import LOOPBACK, Connection, ask

# The hash tags of all keys. Each primary of a cluster begins with two of them.
TAGS = "abcdfg"
# The slot of this tag stays with the first primary.
FIXED_TAG = "b"
# With this shutdown-timeout, a SHUTDOWN that waits for a replica fails the test instead of being slow.
SETTINGS = """
save ""
appendonly yes
appendfsync no
repl-diskless-sync-delay 0
shutdown-timeout 3600
"""
Operation = Callable[[], None]


def call(port: int, *words: object) -> Any:
    with Connection(port) as connection:
        return connection.call(*words)


@contextmanager
def frozen(process: subprocess.Popen[bytes]) -> Iterator[None]:
    process.send_signal(signal.SIGSTOP)
    if process.returncode is None:
        # On a busy machine, the process may still answer a request before it stops.
        os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


class Server:
    """A server whose port, data and configuration file outlast its process."""

    def __init__(self, machine: Machine, program: str, settings: str, *flags: str) -> None:
        self.machine, self.port = machine, machine.port()
        file = machine.folder / f"{self.port}.conf"
        file.write_text(f"bind {LOOPBACK}\nport {self.port}\n{settings}\n")
        self.command = [program, str(file), *flags]
        self.start()

    def start(self) -> None:
        self.process = self.machine.start(self.port, *self.command)
        until(lambda: "PONG" in ask(self.port, "PING"), f"{self.port} starts")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def call(self, *words: object) -> Any:
        return call(self.port, *words)

    def shows(self, text: str) -> bool:
        try:
            return text in self.call("INFO", "replication")
        except ConnectionError:
            # A Sentinel closes all clients of a server whose role it changes.
            return False


class Alone:
    """A primary and its replica."""

    failover_is_lossless = True

    def __init__(self, machine: Machine, program: str, random: Random) -> None:
        self.machine, self.program, self.random = machine, program, random
        self.primary, self.replica = self.new_server(), self.new_server()
        self.servers = [self.primary, self.replica]
        self.connect()
        self.settle()

    def new_server(self) -> Server:
        return Server(self.machine, self.program, SETTINGS)

    def connect(self) -> None:
        self.replica.call("REPLICAOF", LOOPBACK, self.primary.port)

    def url(self) -> str:
        return f"redis://{LOOPBACK}:{self.primary.port}"

    def primaries(self) -> list[Server]:
        return [server for server in self.servers if server is not self.replica]

    def settle(self) -> None:
        until(self.is_settled, "the source has a primary with a replica in sync")

    def is_settled(self) -> bool:
        if self.replica.shows("role:master") and self.primary.shows("role:slave"):
            self.primary, self.replica = self.replica, self.primary
        online = self.primary.shows(f"port={self.replica.port},state=online")
        return online and self.primary.shows("role:master") and self.replica.shows("master_link_status:up")

    def operations(self) -> list[Operation]:
        return [self.wait, self.fail_over, self.restart, self.crash]

    def wait(self) -> None:
        with Connection(self.primary.port) as connection, frozen(self.replica.process):
            connection.call("INCR", FIXED_TAG)
            if count := connection.call("WAIT", 1, 1200):
                raise Failed(f"WAIT counts {count}, although the only replica is frozen")

    def fail_over(self) -> None:
        # FAILOVER chooses whoever first acknowledges everything, so the real replica has to be late.
        with frozen(self.replica.process):
            sleep(0.2)
            self.primary.call("FAILOVER")
            sleep(1.2)
        self.wait_for_promotion()

    def wait_for_promotion(self) -> None:
        until(lambda: self.replica.shows("role:master"), "the replica is promoted")

    def restart(self) -> None:
        self.primary.process.terminate()
        until(lambda: self.primary.process.poll() is not None, "the primary shuts down")
        self.primary.start()

    def crash(self) -> None:
        self.primary.kill()
        self.primary.start()


class WithSentinel(Alone):
    """A primary, its replica and a Sentinel."""

    failover_is_lossless = False

    def connect(self) -> None:
        super().connect()
        until(super().is_settled, "the replica is in sync")
        settings = f"""
            sentinel monitor main {LOOPBACK} {self.primary.port} 1
            sentinel down-after-milliseconds main 3000
            sentinel failover-timeout main 5000
        """
        self.sentinel = Server(self.machine, self.program, settings, "--sentinel")
        # With the default periods, a failover takes 20 seconds to reconfigure the old primary.
        self.sentinel.call("SENTINEL", "DEBUG", "info-period", 1000, "publish-period", 500)

    def url(self) -> str:
        return f"redis://{LOOPBACK}:{self.sentinel.port}"

    def is_settled(self) -> bool:
        if not super().is_settled():
            return False
        replicas = [dict(zip(row[::2], row[1::2])) for row in self.sentinel.call("SENTINEL", "REPLICAS", "main")]
        states = [(int(row["port"]), row["flags"], row["master-link-status"]) for row in replicas]
        return (self.replica.port, "slave", "ok") in states

    def fail_over(self) -> None:
        self.sentinel.call("SENTINEL", "FAILOVER", "main")
        self.wait_for_promotion()

    def crash(self) -> None:
        self.primary.kill()
        self.wait_for_promotion()
        self.primary.start()


class Clustered(Alone):
    """A cluster of three primaries. Only the first has a replica, and only that pair fails over and restarts."""

    def new_server(self) -> Server:
        settings = f"""
            cluster-enabled yes
            cluster-port {self.machine.port()}
            cluster-node-timeout 3000
            cluster-allow-replica-migration no
        """
        return Server(self.machine, self.program, SETTINGS + settings)

    def connect(self) -> None:
        self.servers += [self.new_server(), self.new_server()]
        bus = self.replica.call("CONFIG", "GET", "cluster-port")[1]
        for index, server in enumerate(self.primaries()):
            server.call("CLUSTER", "SET-CONFIG-EPOCH", index + 1)
            server.call("CLUSTER", "ADDSLOTSRANGE", 16384 * index // 3, 16384 * (index + 1) // 3 - 1)
            server.call("CLUSTER", "MEET", LOOPBACK, self.replica.port, bus)
        name = self.primary.call("CLUSTER", "MYID")
        until(lambda: "+OK" in ask(self.replica.port, "CLUSTER", "REPLICATE", name), "the replica joins")

    def is_settled(self) -> bool:
        return super().is_settled() and all(self.agrees(server) for server in self.servers)

    def agrees(self, server: Server) -> bool:
        nodes = server.call("CLUSTER", "NODES")
        healthy = "slave" in nodes and "fail" not in nodes and "cluster_state:ok" in server.call("CLUSTER", "INFO")
        return healthy and self.owners(server) == self.owners(self.primary)

    @staticmethod
    def owners(server: Server) -> dict[range, int]:
        """The port of the primary of each range of slots, as this server sees it."""
        return {range(first, last + 1): node[1] for first, last, node, *_ in server.call("CLUSTER", "SLOTS")}

    def owner(self, slot: int) -> Server:
        port = next(port for slots, port in self.owners(self.primary).items() if slot in slots)
        return next(server for server in self.servers if server.port == port)

    def operations(self) -> list[Operation]:
        return [*super().operations(), self.reshard, self.reshard_atomically]

    def fail_over(self) -> None:
        # Redis lets the request time out if this pair has had an election in the last few node timeouts.
        until(self.try_failover, "the replica is promoted")

    def try_failover(self) -> bool:
        ask(self.replica.port, "CLUSTER", "FAILOVER")
        sleep(1)
        return self.replica.shows("role:master")

    def crash(self) -> None:
        self.primary.kill()
        self.wait_for_promotion()
        self.primary.start()

    def choose_move(self) -> tuple[int, Server, Server]:
        slot = self.primary.call("CLUSTER", "KEYSLOT", self.random.choice(TAGS.replace(FIXED_TAG, "")))
        old = self.owner(slot)
        return slot, old, self.random.choice([server for server in self.primaries() if server is not old])

    def reshard(self) -> None:
        slot, old, new = self.choose_move()
        new.call("CLUSTER", "SETSLOT", slot, "IMPORTING", old.call("CLUSTER", "MYID"))
        old.call("CLUSTER", "SETSLOT", slot, "MIGRATING", new.call("CLUSTER", "MYID"))
        for key in old.call("CLUSTER", "GETKEYSINSLOT", slot, 10_000):
            old.call("MIGRATE", LOOPBACK, new.port, key, 0, 10_000)
            sleep(0.02)
        for server in (new, old):
            server.call("CLUSTER", "SETSLOT", slot, "NODE", new.call("CLUSTER", "MYID"))

    def reshard_atomically(self) -> None:
        slot, old, new = self.choose_move()
        # The move takes a while, as it does with real data.
        old.call("CONFIG", "SET", "rdb-key-save-delay", 100_000)
        if "valkey_version" in old.call("INFO", "server"):
            old.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", new.call("CLUSTER", "MYID"))
        else:
            new.call("CLUSTER", "MIGRATION", "IMPORT", slot, slot)
        until(lambda: self.owner(slot) is new, f"slot {slot} moves")
        old.call("CONFIG", "SET", "rdb-key-save-delay", 0)
