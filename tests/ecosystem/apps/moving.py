"""Moves BullMQ and Sidekiq from Redis 8 to three nodes and back while they run, as docs/move/from-redis.md says.

Each adds jobs to two queues. Its workers take those of `now` throughout, and those of `later` only when they are back
at Redis, so that there are always waiting jobs to move. Every job that was acknowledged must run.

    python3 tests/ecosystem/apps/moving.py QUORATE

Redis is $QUORATE_REDIS_SERVER, or else `redis-server`.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parents[1]))
import packages
from support.cluster import Cluster, Failed, temporary_machine, until
from support.redis_server import recent_redis
from support.resp import ask
from support.skip import installed

STEP_SECONDS = 90
# How many more jobs each application must add, and run, between two steps.
JOBS_PER_STEP = 10


def wait(what: str, is_done: Callable[[], object]) -> None:
    until(is_done, what, STEP_SECONDS)


@contextmanager
def running(command: list[str], log: Path, variables: dict[str, str]) -> Iterator[subprocess.Popen[bytes]]:
    """Ends the process with SIGTERM, because Sidekiq loses the jobs that it has taken if it is killed."""
    with log.open("ab") as output:
        process = subprocess.Popen(command, cwd=log.parent, env=os.environ | variables, stdout=output, stderr=output)
    try:
        yield process
    finally:
        process.terminate()
        try:
            process.wait(STEP_SECONDS)
        finally:
            process.kill()


class Application:
    """A producer and its workers in one process, which prints what becomes of each job."""

    def __init__(self, name: str, place: Path) -> None:
        self.name, self.log = name, place / f"{name}.log"

    def command(self, queues: list[str]) -> list[str]:
        if self.name == "BullMQ":
            return ["node", "moving.mjs"]
        flags = [f"--queue={queue}" for queue in queues]
        return ["sidekiq", "--require", str(HERE / "moving.rb"), "--concurrency", "2", *flags]

    def jobs(self, outcome: str, stage: str = r"\w+") -> list[str]:
        return re.findall(rf"^{outcome} ({stage}-\d+)\s", self.log.read_text(errors="replace"), re.MULTILINE)

    def wait_for_more(self, outcome: str, stage: str, count: int) -> None:
        goal = len(self.jobs(outcome, stage)) + count
        wait(f"{outcome} jobs of {self.name} in stage {stage}", lambda: len(self.jobs(outcome, stage)) >= goal)

    def verdict(self, title: str) -> str:
        acknowledged = set(self.jobs("acknowledged"))
        try:
            wait("the acknowledged jobs", lambda: acknowledged <= set(self.jobs("done")))
        except Failed:
            lost = sorted(acknowledged - set(self.jobs("done")))
            return f"FAILED {title}: {self.name} lost {len(lost)} of {len(acknowledged)} jobs, such as {lost[:5]}"
        done = self.jobs("done")
        counts = f"{len(done) - len(set(done))} ran again, {len(self.jobs('refused'))} were refused"
        return f"ok {title}: {self.name} ran all {len(acknowledged)} acknowledged jobs; {counts}"


class Move:
    title = "moving from Redis and back"

    def __init__(self, quorate: str, place: Path, redis: int, nodes: list[int]) -> None:
        self.quorate, self.place, self.redis, self.nodes = quorate, place, redis, nodes
        self.redis_url = f"redis://127.0.0.1:{redis}"
        self.addresses = [f"127.0.0.1:{port}" for port in nodes]
        self.applications = [Application(name, place) for name in ("BullMQ", "Sidekiq")]

    def tool(self, *words: str) -> None:
        done = subprocess.run([self.quorate, *words], capture_output=True, text=True, timeout=STEP_SECONDS)
        if done.returncode:
            raise Failed(f"`quorate {' '.join(words)}` ended with {done.returncode}:\n{done.stdout}{done.stderr}")

    def work(self, stage: str) -> None:
        for application in self.applications:
            application.wait_for_more("done", stage, JOBS_PER_STEP)

    @contextmanager
    def stage(self, stage: str, port: int, queues: list[str]) -> Iterator[None]:
        """Runs the applications with one connection setting."""
        variables = dict(PORT=str(port), STAGE=stage, WORKED_QUEUES=" ".join(queues))
        with ExitStack() as stack:
            for application in self.applications:
                stack.enter_context(running(application.command(queues), application.log, variables))
            self.work(stage)
            yield

    def cut_over(self, stage: str, source: str, target: str) -> None:
        """The producers go on at the source until it refuses them, so that a job accepted too late would be lost."""
        self.work(stage)
        self.tool("import", source, "--to", target, "--cut-over")
        for application in self.applications:
            application.wait_for_more("refused", stage, 1)

    def has_copy(self) -> bool:
        status = ask(self.nodes[0], "FOLLOW", "STATUS")
        return "copy:" not in status and re.search(r"[0-9a-f]{40}:\d+:", status) is not None

    def to_quorate(self) -> None:
        target = ",".join(self.addresses)
        follow = [self.quorate, "import", self.redis_url, "--to", target, "--follow"]
        with self.stage("before", self.redis, ["now"]), running(follow, self.place / "follow.log", {}):
            wait("the copy in quorate", self.has_copy)
            self.work("before")
            self.tool("compare", self.redis_url, self.addresses[0], "--replicated-only")
            self.cut_over("before", self.redis_url, target)

    def to_redis(self) -> None:
        with self.stage("moved", self.nodes[1], ["now"]):
            ask(self.redis, "REPLICAOF", "127.0.0.1", str(self.nodes[0]))
            wait("the copy in Redis", lambda: "master_link_status:up" in ask(self.redis, "INFO", "replication"))
            self.work("moved")
            self.tool("compare", self.addresses[0], self.redis_url, "--replicated-only")
            self.cut_over("moved", f"redis://{self.addresses[0]}", self.redis_url)

    def steps(self) -> int:
        """Returns the port at which the applications end up."""
        self.to_quorate()
        self.to_redis()
        return self.redis

    def run(self) -> list[str]:
        try:
            with self.stage("after", self.steps(), ["now", "later"]):
                return [application.verdict(self.title) for application in self.applications]
        except (Failed, subprocess.TimeoutExpired) as failure:
            for log in self.place.glob("*.log"):
                print(f"{log.name}:\n{log.read_text(errors='replace')[-2000:]}", file=sys.stderr)
            return [f"FAILED {self.title}: {failure}"]


def checks(quorate: str) -> list[str]:
    redis_server = recent_redis()
    if not redis_server or not installed("sidekiq"):
        return []
    with temporary_machine() as machine:
        packages.for_node(machine.folder, HERE / "moving.mjs")
        redis, cluster = machine.port(), Cluster(machine, quorate)
        flags = ["--bind", "127.0.0.1", "--save", "", "--repl-diskless-sync-delay", 0]
        machine.start(redis, redis_server, "--port", redis, *flags)
        cluster.start()
        wait("Redis answers", lambda: ask(redis, "PING") == "+PONG\r\n")
        return Move(quorate, machine.folder, redis, cluster.ports).run()


if __name__ == "__main__":
    lines = checks(os.path.abspath(sys.argv[1]))
    print("\n".join(lines))
    sys.exit(any(line.startswith("FAILED") for line in lines))
