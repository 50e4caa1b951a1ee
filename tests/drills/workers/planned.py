"""Planned work on a cluster, while all workers use its first node."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass

from libraries import Applications, Counts, Library
from support.cluster import TIMEOUT_SECONDS, Cluster, Failed, Machine, Node, run, until
from support.resp import Connection, ask

# Each library gets up to this many jobs at once just before a step, so that its worker is busy when the step begins.
BURST_JOBS = 3


@dataclass(frozen=True)
class Report:
    rounds: int
    counts: dict[str, Counts]
    exits: dict[str, int]
    stop_seconds: list[float]


class Maintenance:
    """A cluster with its workers. Each public method is one round of a kind of work."""

    def __init__(self, machine: Machine, cluster: Cluster, libraries: list[Library]) -> None:
        self.cluster = cluster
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
}


def perform(kind: str, rounds: int, seconds: int, machine: Machine, program: str, libraries: list[Library]) -> Report:
    """Repeats one kind of work. Between two rounds, every worker runs at least one job."""
    cluster, step = Cluster(machine, program), KINDS[kind]
    if step is Maintenance.change_role:
        for node in cluster.nodes:
            node.flags += ["--sentinel-port", machine.port()]
    maintenance = Maintenance(machine, cluster, libraries)
    applications = maintenance.applications
    turn, end = 0, time.monotonic() + seconds
    while turn < rounds and time.monotonic() < end:
        applications.wait_for_progress()
        step(maintenance, turn)
        turn += 1
    counts = applications.finish()
    return Report(turn, counts, {each.name: each.exits for each in applications.all}, maintenance.stop_seconds)


def make_leader(node: Node) -> None:
    """A node that has just started may be refused until it has caught up, so this asks again."""

    def leads() -> bool:
        return node.leads() or ask(node.port, "FAILOVER", "TO", "localhost", str(node.port)) == "+OK\r\n"

    until(leads, f"{node.name} leads")
