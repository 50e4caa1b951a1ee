"""The outages. Each one runs against a cluster, and against a Redis that is down for the same time."""

from __future__ import annotations

import signal
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from libraries import RECOVERY_SECONDS, Application, Applications, Counts, Library
from planned import make_leader
from support.cluster import Cluster, Failed, Machine, Node, sleep, until
from support.resp import ask

SHORT_SECONDS = 3
LONG_SECONDS = 60
# Celery 5.7 sometimes ends with this error if its connection breaks while it acknowledges a task, with Redis too.
CELERY_BUG = "Unrecoverable error: AttributeError(\"'NoneType' object has no attribute 'hostname'\")"


@dataclass(frozen=True)
class Outcome:
    # `works`, `exits`, `crashes` for CELERY_BUG, or `stuck` if the worker runs but takes no more jobs.
    state: str
    counts: Counts


Outage = Callable[[Machine, str, list[Library]], dict[str, Outcome]]


def majority_lost(
    seconds: int, is_leader: bool, is_frozen: bool, machine: Machine, program: str, libraries: list[Library]
) -> dict[str, Outcome]:
    cluster = Cluster(machine, program)
    cluster.start()
    own, *others = cluster.nodes
    applications = working(machine, libraries, own.port)
    make_leader(own if is_leader else others[0])

    def interrupt() -> None:
        for node in others:
            node.process.send_signal(signal.SIGSTOP if is_frozen else signal.SIGKILL)
        sleep(seconds)
        for node in others:
            if is_frozen:
                node.process.send_signal(signal.SIGCONT)
            else:
                start_again(node)
        cluster.wait_until_serving()

    return outcomes_of(interrupt, applications)


def starts_apart(machine: Machine, program: str, libraries: list[Library]) -> dict[str, Outcome]:
    """All nodes are killed. The workers' node starts at once, and each other node 3 s after the one before."""
    cluster = Cluster(machine, program)
    cluster.start()
    own, *others = cluster.nodes

    def interrupt() -> None:
        for node in cluster.nodes:
            node.process.kill()
        start_again(own)
        for node in others:
            sleep(SHORT_SECONDS)
            start_again(node)
        cluster.wait_until_serving()

    return outcomes_of(interrupt, working(machine, libraries, own.port))


def not_formed(machine: Machine, program: str, libraries: list[Library]) -> dict[str, Outcome]:
    """The workers start at a new node, 3 s before the other nodes do."""
    cluster = Cluster(machine, program)
    cluster.introduce()
    own, *others = cluster.nodes
    own.start()
    until(lambda: ask(own.port, "PING"), "the first node answers")
    applications = Applications(machine, libraries, own.port)
    applications.start()
    sleep(SHORT_SECONDS)
    for node in others:
        node.start()
    cluster.wait_until_serving()
    return outcomes(applications)


def redis_killed(seconds: int, machine: Machine, program: str, libraries: list[Library]) -> dict[str, Outcome]:
    port = machine.port()
    kill = start_redis(machine, program, port)

    def interrupt() -> None:
        kill()
        sleep(seconds)
        start_redis(machine, program, port)

    return outcomes_of(interrupt, working(machine, libraries, port))


def redis_not_started(machine: Machine, program: str, libraries: list[Library]) -> dict[str, Outcome]:
    port = machine.port()
    applications = Applications(machine, libraries, port)
    applications.start()
    sleep(SHORT_SECONDS)
    start_redis(machine, program, port)
    return outcomes(applications)


def start_again(node: Node) -> None:
    node.process.wait()
    node.start()


def start_redis(machine: Machine, program: str, port: int) -> Callable[[], None]:
    """Starts Redis, waits until it serves, and returns a function that kills it."""
    process = machine.start(port, program, "--port", port, "--bind", "127.0.0.1", "--appendonly", "yes")
    until(lambda: ask(port, "GET", "ready").startswith("$"), "Redis serves")
    return process.kill


def working(machine: Machine, libraries: list[Library], port: int) -> Applications:
    applications = Applications(machine, libraries, port)
    applications.start()
    applications.wait_until_working()
    return applications


def outcomes_of(interrupt: Callable[[], None], applications: Applications) -> dict[str, Outcome]:
    # RQ exits if a server fails while it has a job, with Redis too. It is left idle, so that chance does not decide.
    rq = next(application for application in applications.all if application.name == "RQ")
    rq.is_paused = True
    until(lambda: rq.newest_done == rq.sent, "RQ has run its jobs")
    until(lambda: is_blocked_in_blmove(applications.port), "RQ waits for a job")
    applications.add_jobs(1)
    interrupt()
    rq.is_paused = False
    return outcomes(applications)


def is_blocked_in_blmove(port: int) -> bool:
    return any("cmd=blmove" in line and "flags=b" in line for line in ask(port, "CLIENT", "LIST").splitlines())


def outcomes(applications: Applications) -> dict[str, Outcome]:
    """Waits until each worker has run a new job or has exited, and then counts the jobs."""
    works = applications.from_now()
    with suppress(Failed):
        applications.wait_for(lambda each: works(each) or not each.is_running(), "recovery", RECOVERY_SECONDS)

    def state_of(application: Application) -> str:
        if not application.is_running():
            return "crashes" if CELERY_BUG in application.log("worker").read_text() else "exits"
        if works(application):
            return "works"
        application.worker.kill()
        return "stuck"

    states = {application.name: state_of(application) for application in applications.all}
    return {name: Outcome(states[name], counts) for name, counts in applications.finish().items()}


def lost_majorities(seconds: int) -> dict[str, Outage]:
    return {
        f"{seconds} s, {role}, {fault}": partial(majority_lost, seconds, role == "leader", fault == "frozen")
        for role in ("leader", "follower")
        for fault in ("killed", "frozen")
    }


# Each group has an outage of Redis, and the outages of a cluster that are compared with it.
GROUPS: list[tuple[str, Outage, dict[str, Outage]]] = [
    ("Redis, 60 s", partial(redis_killed, LONG_SECONDS), lost_majorities(LONG_SECONDS)),
    ("Redis, 3 s", partial(redis_killed, SHORT_SECONDS), lost_majorities(SHORT_SECONDS) | {"apart": starts_apart}),
    ("Redis, not started", redis_not_started, {"not formed": not_formed}),
]
