"""Runs a producer and a worker of each job library against one address, and counts what becomes of the jobs.

The programs are in `jobs`. A producer reads the names of jobs from its input, and adds them. Each program appends
lines to the library's journal: `accepted JOB` or `refused JOB` from the producer, and `done JOB` from the worker. A
worker writes `loaded` before it connects, and then waits for the file `start`, so that a slow machine does not change
what it meets first.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import packages
from support.cluster import Failed, Machine, sleep, until
from support.resp import Connection, encode

HERE = Path(__file__).resolve().parent
JOBS_PER_SECOND = 2
# A producer gets no further jobs while it has not answered for this many.
UNANSWERED_MAX = 10
# While a worker is this many jobs behind, it gets only one job in SLOW_SECONDS, so that a slow machine catches up.
BACKLOG_MAX = 4
SLOW_SECONDS = 5
RESTART_SECONDS = 1
START_SECONDS = 300
# RQ waits up to 60 s before it connects again.
RECOVERY_SECONDS = 90
# The time for jobs that another process of a worker has fetched, after a newer job has run.
STRAGGLER_SECONDS = 8
# These move a job whose worker has missed it to their failed jobs, and do not run it by themselves.
NEVER_REDELIVER = {"RQ", "Laravel"}
READ_WHOLE = {
    "hash": ["HVALS"],
    "list": ["LRANGE", 0, -1],
    "stream": ["XRANGE", "-", "+"],
    "string": ["GET"],
    "zset": ["ZRANGE", 0, -1],
}


@dataclass(frozen=True)
class Library:
    name: str
    producer: list[object]
    worker: list[object]


@dataclass(frozen=True)
class Counts:
    accepted: int
    # The accepted jobs that have not run, and never will.
    lost: int
    # The accepted jobs that have not run yet. The server has them, and the library delivers them after a timeout.
    late: int
    twice: int


def install(place: Path) -> list[Library]:
    """Installs the packages from PyPI and npm, and copies the programs to a folder in which they find them."""
    packages.for_node(place, *(HERE / "jobs").glob("*.*"))
    os.environ["PYTHONPATH"] = str(place)
    # The workers start many times, and would compile their libraries each time.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    python, arq = packages.python(), packages.python("arq", HERE / "requirements-arq.txt")
    scripts = python.parent

    def in_python(name: str, *worker: object, interpreter: Path = python) -> Library:
        return Library(name, [interpreter, place / f"with_{name.lower()}.py"], list(worker))

    def in_one_file(name: str, interpreter: str, file: str) -> Library:
        return Library(name, [interpreter, place / file], [interpreter, place / file, "work"])

    return [
        in_python("Celery", scripts / "celery", "--app", "with_celery", "worker"),
        in_python("RQ", scripts / "rq", "worker", "--config", "with_rq"),
        Library("Sidekiq", ["ruby", place / "with_sidekiq.rb"], ["sidekiq", "--require", place / "with_sidekiq.rb"]),
        in_one_file("BullMQ", "node", "with_bullmq.mjs"),
        in_python("Dramatiq", scripts / "dramatiq", "with_dramatiq"),
        in_python("arq", arq.parent / "arq", "with_arq.Worker", interpreter=arq),
        in_python("huey", scripts / "huey_consumer", "with_huey.huey"),
        in_one_file("Laravel", "php", "with_laravel.php"),
        in_one_file("Symfony", "php", "with_symfony.php"),
    ]


class Application:
    """The producer and the worker of one library. Its jobs are numbered from 1."""

    def __init__(self, machine: Machine, library: Library, port: int) -> None:
        self.machine, self.library, self.name = machine, library, library.name
        journal = machine.folder / f"{self.name}.journal"
        journal.touch()
        self.journal = machine.stack.enter_context(open(journal))
        self.environment = {"PORT": str(port), "JOURNAL": str(journal)}
        self.is_loaded = self.is_paused = False
        self.sent = self.answered = self.newest_done = self.exits = 0
        self.accepted: set[int] = set()
        self.done: Counter[int] = Counter()
        self.producer = self.spawn("producer", library.producer)
        self.worker = self.spawn("worker", library.worker)
        self.sent_at = self.worker_seen_at = time.monotonic()
        machine.stack.callback(lambda: [end_group(process) for process in (self.producer, self.worker)])

    def spawn(self, role: str, command: list[object]) -> subprocess.Popen[bytes]:
        with open(self.log(role), "ab") as log:
            return subprocess.Popen(
                [str(word) for word in command],
                cwd=self.machine.folder,
                env=os.environ | self.environment,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                bufsize=0,
                start_new_session=True,
            )

    def log(self, role: str) -> Path:
        return self.machine.folder / f"{self.name}-{role}.log"

    def is_running(self) -> bool:
        return self.worker.poll() is None

    def read_journal(self) -> None:
        for event, _, job in (line.strip().partition(" ") for line in self.journal.readlines()):
            if event == "loaded":
                self.is_loaded = True
                continue
            number = int(job.split("-")[1])
            if event == "done":
                self.done[number] += 1
                self.newest_done = max(self.newest_done, number)
            else:
                self.answered += 1
                if event == "accepted":
                    self.accepted.add(number)

    def job_name(self, number: int) -> str:
        return f"job-{number}-{self.name}-end"

    def add_job(self) -> None:
        if self.is_paused or self.sent - self.answered >= UNANSWERED_MAX:
            return
        waiting = sum(number in self.accepted for number in range(self.newest_done + 1, self.sent + 1))
        if waiting + self.sent - self.answered >= BACKLOG_MAX and time.monotonic() < self.sent_at + SLOW_SECONDS:
            return
        self.sent, self.sent_at = self.sent + 1, time.monotonic()
        self.producer.stdin.write(f"{self.job_name(self.sent)}\n".encode())

    def supervise(self) -> None:
        """Starts a worker again a moment after it has exited."""
        if self.is_running():
            self.worker_seen_at = time.monotonic()
        elif time.monotonic() > self.worker_seen_at + RESTART_SECONDS:
            end_group(self.worker)
            self.exits += 1
            self.worker = self.spawn("worker", self.library.worker)

    def counts(self, stored: set[str]) -> Counts:
        missing = self.accepted - set(self.done)
        late = 0 if self.name in NEVER_REDELIVER else sum(self.job_name(number) in stored for number in missing)
        return Counts(len(self.accepted), len(missing) - late, late, self.done.total() - len(self.done))


class Applications:
    """All libraries at one port. A thread gives jobs to the producers, and starts workers again if that is wanted."""

    def __init__(self, machine: Machine, libraries: list[Library], port: int) -> None:
        self.machine, self.port = machine, port
        self.all = [Application(machine, library, port) for library in libraries]
        self.is_supervised = self.is_adding = self.is_over = False
        self.lock = threading.Lock()
        thread = threading.Thread(target=self.drive)
        thread.start()
        machine.stack.callback(thread.join)
        machine.stack.callback(setattr, self, "is_over", True)
        self.wait_for(lambda application: application.is_loaded, "loaded", START_SECONDS)

    def drive(self) -> None:
        while not self.is_over:
            with self.lock:
                for application in self.all:
                    application.read_journal()
                    if self.is_supervised:
                        application.supervise()
            if self.is_adding:
                self.add_jobs(1)
            time.sleep(1 / JOBS_PER_SECOND)

    def add_jobs(self, count: int) -> None:
        with self.lock:
            for application in self.all * count:
                application.add_job()

    def start(self) -> None:
        (self.machine.folder / "start").touch()
        self.is_adding = True

    def wait_for(self, holds: Callable[[Application], bool], what: str, seconds: float) -> None:
        try:
            until(lambda: all(map(holds, self.all)), what, seconds)
        except Failed as error:
            raise Failed(f"{error}: {', '.join(each.name for each in self.all if not holds(each))}") from None

    def from_now(self) -> Callable[[Application], bool]:
        """Returns a test of whether a worker has run a job that was added after this call."""
        sent = {application: application.sent for application in self.all}
        return lambda application: application.newest_done > sent[application]

    def wait_until_working(self) -> None:
        self.wait_for(self.from_now(), "a new job has run", RECOVERY_SECONDS)

    def wait_for_progress(self) -> None:
        """Unlike `wait_until_working`, this does not wait for a slow worker's backlog."""
        done = {application: application.newest_done for application in self.all}
        self.wait_for(lambda each: each.newest_done > done[each], "another job has run", RECOVERY_SECONDS)

    def finish(self) -> dict[str, Counts]:
        """Starts the workers that have exited, lets all of them empty their queues, and counts the jobs."""
        self.is_supervised = True
        self.wait_until_working()
        self.is_adding = False
        self.wait_for(lambda each: each.answered == each.sent, "the producer has answered", RECOVERY_SECONDS)
        self.wait_for(lambda each: each.newest_done >= max(each.accepted), "the last job has run", RECOVERY_SECONDS)
        sleep(STRAGGLER_SECONDS)
        # A job that is missing from the server has run or is lost, so the journals are read second.
        stored = stored_jobs(self.port)
        with self.lock:
            for application in self.all:
                application.read_journal()
            return {application.name: application.counts(stored) for application in self.all}


def end_group(process: subprocess.Popen[bytes]) -> None:
    with process, suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)


def stored_jobs(port: int) -> set[str]:
    """The names of the jobs that occur anywhere in the server's values."""
    found: set[str] = set()
    with Connection(port) as connection:
        for kind, (command, *arguments) in READ_WHOLE.items():
            cursor = None
            while cursor != "0":
                cursor, keys = connection.call("SCAN", cursor or 0, "COUNT", 100, "TYPE", kind)
                requests = [encode(command, key, *arguments) for key in keys]
                connection.link.sendall(b"".join([*requests, encode("PING")]))
                # Some values are binary, so the replies are searched without being parsed.
                while (line := connection.replies.readline()) != b"+PONG\r\n":
                    if not line:
                        raise Failed("the server has closed the connection")
                    found.update(name.decode() for name in re.findall(rb"job-\d+-[A-Za-z]+-end", line))
    return found
