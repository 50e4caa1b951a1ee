"""Planned work on a cluster, while all workers use its first node."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable
from dataclasses import dataclass

from libraries import Applications, Counts, Library
from support.cluster import TIMEOUT_SECONDS, Cluster, Failed, Machine, Node, run, until
from support.resp import Connection, ask

# Each library gets this many jobs at once just before a step, so that its worker is busy when the step begins.
BURST_JOBS = 5


@dataclass(frozen=True)
class Report:
    counts: dict[str, Counts]
    exits: dict[str, int]
    stop_seconds: list[float]


class Maintenance:
    """A cluster with its workers. Each public method is one round of a kind of work."""

    def __init__(self, machine: Machine, cluster: Cluster, libraries: list[Library]) -> None:
        self.machine, self.cluster = machine, cluster
        cluster.start()
        self.own, *self.others = cluster.nodes
        self.stop_seconds: list[float] = []
        self.applications = Applications(machine, libraries, self.own.port)
        self.applications.is_supervised = True
        self.applications.start()

    def stop_leader(self, turn: int) -> None:
        """Restarts a leader that is not the workers' node."""
        leader = self.others[turn % 2]
        make_leader(leader)
        self.restart(leader)

    def stop_own(self, turn: int) -> None:
        """Restarts the workers' node, which leads in every other round."""
        make_leader(self.others[0] if turn % 2 else self.own)
        self.restart(self.own)

    def transfer(self, _turn: int) -> None:
        nodes = self.cluster.nodes
        successor = nodes[(nodes.index(self.cluster.leader()) + 1) % len(nodes)]
        self.applications.add_jobs(BURST_JOBS)
        make_leader(successor)

    def change_role(self, turn: int) -> None:
        """Takes the leadership from the workers' node. It has a Sentinel port, so it then closes all its clients."""
        make_leader(self.own)
        with Connection(self.own.port) as witness:
            witness.call("PING")
            self.applications.add_jobs(BURST_JOBS)
            make_leader(self.others[turn % 2])
            try:
                witness.link.recv(1)
            except TimeoutError as error:
                raise Failed("the former leader keeps its clients") from error

    def upgrade(self, turn: int) -> None:
        """Restarts each node in turn, whatever its role, as a rolling upgrade does."""
        self.restart(self.cluster.nodes[turn % len(self.cluster.nodes)])

    def remove_own(self, turn: int) -> None:
        """Removes the workers' node from the cluster, and adds an empty one at the same address."""
        own, other = self.own, self.others[0]
        make_leader(other if turn % 2 else own)
        rows = [line.split() for line in run(own.program, "members", other.name).splitlines()]
        member = next(row[0] for row in rows if row[1:3] == [own.name, "active"])
        self.applications.add_jobs(BURST_JOBS)
        run(own.program, "members", "remove", member, "--wait", "--at", other.name)
        own.process.wait(TIMEOUT_SECONDS)
        shutil.rmtree(self.machine.folder / str(own.port))
        own.flags = ["--join", other.name, "--advertise", own.name]
        own.start()
        self.cluster.wait_until_serving()

    def restart(self, node: Node) -> None:
        run(node.program, "can-stop", node.name, "--wait", TIMEOUT_SECONDS)
        self.applications.add_jobs(BURST_JOBS)
        began = time.monotonic()
        node.stop()
        self.stop_seconds.append(time.monotonic() - began)
        node.start()
        self.cluster.wait_until_serving()


KINDS: dict[str, Callable[[Maintenance, int], None]] = {
    "stop the leader": Maintenance.stop_leader,
    "stop own node": Maintenance.stop_own,
    "transfer": Maintenance.transfer,
    "change of role": Maintenance.change_role,
    "upgrade step": Maintenance.upgrade,
    "remove own node": Maintenance.remove_own,
}


def perform(kind: str, rounds: int, machine: Machine, program: str, libraries: list[Library]) -> Report:
    """Repeats one kind of work. Before each round, every worker has run a job that was added after the last one."""
    cluster, step = Cluster(machine, program), KINDS[kind]
    if step is Maintenance.change_role:
        for node in cluster.nodes:
            node.flags += ["--sentinel-port", machine.port()]
    maintenance = Maintenance(machine, cluster, libraries)
    applications = maintenance.applications
    for turn in range(rounds):
        applications.wait_until_working()
        step(maintenance, turn)
    counts = applications.finish()
    return Report(counts, {each.name: each.exits for each in applications.all}, maintenance.stop_seconds)


def make_leader(node: Node) -> None:
    """A node that has just started may be refused until it has caught up, so this asks again."""

    def leads() -> bool:
        return node.leads() or ask(node.port, "FAILOVER", "TO", "localhost", str(node.port)) == "+OK\r\n"

    until(leads, f"{node.name} leads")
