"""The disasters, and the commands that recover from them."""

import json
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from interrupt import Command, Interrupter, Success, kill, restart
from record import KINDS, Record
from services import BUCKET, BullMQ
from support.cluster import TIMEOUT_SECONDS, Cluster, Failed, Machine, Node, run, sleep, until
from support.resp import Connection, ask
from support.sentinel_jobs import SentinelJobs

# The most that the loss of all disks may cost.
ARCHIVE_LOSS_SECONDS = 5
SPARE_DB = 9


class Round:
    """What all procedures need."""

    def __init__(self, machine: Machine, program: str, bull: BullMQ, interrupter: Interrupter) -> None:
        self.machine, self.program, self.interrupter = machine, program, interrupter
        self.random = interrupter.random
        self.record = Record(bull, Random(self.random.random()))

    def cluster(self, *flags: object) -> Cluster:
        return Cluster(self.machine, self.program, "--data", "data", "--strong-databases", "auto", *flags)

    def start_cluster(self, *flags: object) -> Cluster:
        cluster = self.cluster(*flags)
        cluster.start()
        return cluster

    def directory(self, node: Node) -> Path:
        return self.machine.folder / str(node.port) / "data"

    def address(self, cluster: Cluster) -> str:
        return self.random.choice(cluster.nodes).name

    def successes(self, step: str, *words: object, **clusters: Cluster) -> Iterator[Success]:
        return self.interrupter.successes(step, lambda: Command(self.machine, [self.program, *words]), **clusters)

    def finish(self, cluster: Cluster, job_dbs: tuple[int, ...] = (0,)) -> None:
        """The cluster must take new writes, and a worker must get every job once."""
        self.record.write_to(cluster.ports)
        self.record.stop()
        self.record.check(cluster.leader().port, job_dbs, "work")


def undo(current: Round) -> None:
    cluster, record = current.start_cluster(), current.record
    with Connection(cluster.ports[0]) as connection:
        # A repeated undo must not go on to this earlier flush.
        connection.call("SET", "unwanted", 1)
        connection.call("FLUSHALL")
        record.begin(cluster.ports)
        sleep(1 + current.random.random())
        with record.paused:
            connection.call(current.random.choice(["FLUSHALL", "FLUSHDB"]))
            # Deleting a flushed key changes nothing, so the key would rightly come back.
            record.kinds = ("job", "append")
    record.write_to(cluster.ports)
    command = ["undo", current.address(cluster), "--yes"]
    for _ in current.successes("undo", *command, "--exclude", "bull:*", cluster=cluster):
        record.check(cluster.leader().port, job_dbs=())
        # The keys are back, so the next run must respect their deletion.
        record.kinds = KINDS
    for _ in current.successes("undo --into-db", *command, "--match", "bull:*", "--into-db", SPARE_DB, cluster=cluster):
        record.check(cluster.leader().port, (0, SPARE_DB))
    current.finish(cluster, (0, SPARE_DB))


class LostDisks:
    """A cluster that has lost all its disks under load, and the three ways to restore it."""

    def __init__(self, current: Round, archive: str) -> None:
        self.round, self.archive = current, archive
        self.cluster = current.start_cluster("--archive", archive)
        current.record.begin(self.cluster.ports)
        if current.random.random() < 0.5:
            # Another node has to continue the archive.
            leader = self.cluster.leader()
            kill([leader])
            leader.start()
        sleep(ARCHIVE_LOSS_SECONDS + 0.5 + current.random.random())
        self.lost_at = time.time()
        kill(self.cluster.nodes)
        current.record.write_to([])
        for node in self.cluster.nodes:
            shutil.rmtree(current.directory(node))
        self.verified = json.loads(run(current.program, "verify", archive, "--json"))

    def check(self, node: Node, report: dict[str, Any]) -> None:
        # A repeated restore may read the archive of the restored cluster, which says nothing about the loss.
        lost = self.verified["last_entries"][0]["cluster"]
        claims = [end["complete_until_unix_ms"] / 1000 for end in report["last_entries"] if end["cluster"] == lost]
        self.round.record.accept_loss(node.port, max([self.lost_at - ARCHIVE_LOSS_SECONDS, *claims]))

    def into_directory(self) -> None:
        current = self.round
        directory = current.directory(current.random.choice(self.cluster.nodes))
        for success in current.successes("restore --data", "restore", self.archive, "--data", directory):
            # A node that ran on the directory itself would keep the command from being repeated.
            reader = Node(current.machine, current.program, "--data", "data", "--strong-databases", "auto")
            shutil.copytree(directory, current.directory(reader))
            reader.start()
            until(reader.serves, "a node serves the restored directory")
            self.check(reader, success.report)
            kill([reader])
        restart(self.cluster.nodes)

    def into_cluster(self) -> None:
        current, cluster = self.round, self.cluster
        restart(cluster.nodes)
        cluster.wait_until_serving()
        command = ["restore", self.archive, "--to", current.address(cluster)]
        for success in current.successes("restore --to", *command, cluster=cluster):
            self.check(cluster.leader(), success.report)

    def at_start(self) -> None:
        nodes = self.cluster.nodes
        for node in nodes:
            node.flags.append("--restore-if-empty")
        victims = self.round.random.sample(nodes, self.round.random.randint(1, len(nodes)))
        restart(nodes)
        if self.round.interrupter.await_moment("--restore-if-empty", f"{len(victims)} of the nodes", self.forms_within):
            kill(victims)
            restart(victims)

    def forms_within(self, seconds: float) -> bool:
        nodes, end = self.cluster.nodes, time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            sleep(min(left, 0.02))
            if all(node.info("voters") == str(len(nodes)) for node in nodes):
                return True
        return False


def restore(place: str, way: Callable[[LostDisks], None], current: Round) -> None:
    directory = current.machine.folder / "archive"
    directory.mkdir()
    lost = LostDisks(current, f"s3://{BUCKET}/{current.machine.folder.name}" if place == "S3" else str(directory))
    way(lost)
    lost.cluster.wait_until_serving()
    lost.check(lost.cluster.leader(), lost.verified)
    current.finish(lost.cluster)


class Regions:
    """A source and its standby under load, and an application that lists the Sentinels of both."""

    def __init__(self, current: Round) -> None:
        self.round = current
        self.sentinel_ports: list[int] = []
        self.near = self.start_region()
        current.record.begin(self.near.ports)
        self.far = self.start_region("--standby-of", current.address(self.near))
        self.jobs = SentinelJobs(current.machine, self.sentinel_ports)
        self.jobs.await_job(self.near.leader().port)
        self.await_copy(self.far)

    def start_region(self, *flags: object) -> Cluster:
        cluster = self.round.cluster(*flags)
        for node in cluster.nodes:
            self.sentinel_ports.append(self.round.machine.port())
            node.flags += ["--sentinel-port", self.sentinel_ports[-1]]
        cluster.start()
        return cluster

    def await_copy(self, standby: Cluster) -> None:
        """Waits until the standby has all writes so far, and knows its age."""
        until(lambda: standby.leader().info("following_age_ms").isdigit(), "the standby has a copy")
        self.round.record.wait_for(standby.leader().port)

    def switch(self, step: str, source: Cluster, standby: Cluster) -> None:
        current = self.round
        # Clients try both sides, so a write is lost if both are ever open.
        current.record.write_to(source.ports + standby.ports)
        for _ in current.successes(step, "promote", current.address(standby), source=source, standby=standby):
            check_closed(source)
            self.jobs.await_job(standby.leader().port)
            current.record.write_to(source.ports + standby.ports)
            current.record.check(standby.leader().port)
        self.await_copy(source)

    def await_problem(self, cluster: Cluster, name: str, exit_code: int) -> None:
        """Waits until `quorate status` names this problem at every node, and ends with this code."""

        def reports(node: Node) -> bool:
            words = [self.round.program, "status", node.name, "--json"]
            done = subprocess.run(words, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
            problems = json.loads(done.stdout)["problems"] if done.stdout else []
            return done.returncode == exit_code and name in [problem["name"] for problem in problems]

        until(lambda: all(map(reports, cluster.nodes)), f"the status names {name}, with exit code {exit_code}")

    def bring_back_source(self, keys: list[str]) -> None:
        """Starts the lost source. It must be fenced without any command, and still have these keys."""
        self.await_problem(self.far, "former_source_unfenced", 0)
        restart(self.near.nodes)
        self.near.wait_until_serving()
        self.await_problem(self.near, "fenced", 1)
        self.await_problem(self.far, "former_source_fenced", 0)
        check_closed(self.near)
        with Connection(self.near.leader().port) as connection:
            if (found := connection.call("EXISTS", *keys)) != len(keys):
                raise Failed(f"the fenced cluster has only {found} of the {len(keys)} keys that it acknowledged")
        self.jobs.await_job(self.far.leader().port)


def check_closed(cluster: Cluster) -> None:
    for port in cluster.ports:
        if not (reply := ask(port, "SET", "stray", "1")).startswith("-READONLY"):
            raise Failed(f"a closed cluster answers a write with {reply!r}")


def promote(current: Round) -> None:
    regions = Regions(current)
    regions.switch("promote", regions.near, regions.far)
    regions.switch("promote back", regions.far, regions.near)
    current.finish(regions.near)


def lose_region(current: Round) -> None:
    regions = Regions(current)
    record, near, far = current.record, regions.near, regions.far
    # A standby that is down for the last writes is sure to lack them.
    absent = current.random.choice([far.nodes, []])
    sleep(current.random.random())
    kill(absent)
    record.write_to(near.ports)
    kill(near.nodes)
    record.write_to([])
    keys_of_near = record.new_keys()
    restart(absent)
    far.wait_until_serving()
    if Command(current.machine, [current.program, "promote", current.address(far)]).finish():
        raise Failed("promote succeeds without its source and without --force")
    check_closed(far)
    for success in current.successes("promote --force", "promote", current.address(far), "--force", standby=far):
        # A run that finds the cluster open names no age.
        age_ms = success.report["age_ms"]
        record.accept_loss(far.leader().port, 0 if age_ms is None else success.began_at - age_ms / 1000)
        regions.jobs.await_job(far.leader().port)
        record.write_to(far.ports)

    regions.bring_back_source(keys_of_near)
    command = ["demote", current.address(near), "--standby-of", current.address(far), "--yes"]
    for success in current.successes("demote", *command, source=far, standby=near):
        check_closed(near)
        record.check_until(near.leader().port, success.began_at)
    regions.switch("promote back", far, near)
    current.finish(near)


WAYS = {"--data": LostDisks.into_directory, "--to": LostDisks.into_cluster, "--restore-if-empty": LostDisks.at_start}
PROCEDURES: dict[str, Callable[[Round], None]] = {
    "undo": undo,
    "promote": promote,
    "promote --force, and the way back": lose_region,
    **{
        f"restore from {place} with {flag}": partial(restore, place, way)
        for flag, way in WAYS.items()
        for place in ("S3", "a directory")
    },
}
