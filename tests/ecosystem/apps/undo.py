"""Flushes a BullMQ queue under load, and recovers it with the commands of docs/operate/disasters.md.

The producers and a slow worker keep running. Every job that was acknowledged must run, whether it was added before the
flush or afterwards, when BullMQ uses the same job ids again.

    python3 tests/ecosystem/apps/undo.py QUORATE
"""

from __future__ import annotations

import os
import pty
import re
import shlex
import subprocess
import sys
from contextlib import AbstractContextManager
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parents[1]))
import packages
from moving import STEP_SECONDS, running, wait
from support.cluster import Cluster, Failed, temporary_machine
from support.resp import ask

TITLE = "undoing a flush"
PAGE = HERE.parents[2] / "docs" / "operate" / "disasters.md"
# How many jobs are added before the flush, and between the flush and the recovery.
JOBS_PER_STEP = 300
SLOW_WORKER = dict(CONCURRENCY="2", JOB_MS="30")
FAST_WORKER = dict(CONCURRENCY="50", JOB_MS="0")


class Recovery:
    def __init__(self, quorate: str, place: Path, ports: list[int]) -> None:
        self.quorate, self.place, self.ports = quorate, place, ports
        page = PAGE.read_text().replace("db1:9000", f"127.0.0.1:{ports[0]}")
        self.commands = re.findall(r"^\$ quorate (undo .*)", page, re.MULTILINE)

    def step(self, part: str) -> None:
        """Runs the page's next `undo`, which must contain `part`, and confirms it."""
        command = self.commands.pop(0)
        if part not in command:
            raise Failed(f"the page has `{command}` in place of a command with {part}")
        words = [self.quorate, *shlex.split(command)]
        keyboard, terminal = pty.openpty()
        with open(keyboard, "wb", buffering=0) as keys, open(terminal, "rb") as stdin:
            keys.write(b"yes\n")
            done = subprocess.run(
                words, cwd=self.place, stdin=stdin, capture_output=True, text=True, timeout=STEP_SECONDS
            )
        if done.returncode:
            raise Failed(f"`quorate {command}` ended with {done.returncode}:\n{done.stdout}{done.stderr}")

    def application(self, name: str, ports: list[int], **variables: str) -> AbstractContextManager[object]:
        variables |= dict(ROLE=name, PORTS=" ".join(map(str, ports)))
        return running(["node", "undo.mjs"], self.place / f"{name}.log", variables)

    def jobs(self, outcome: str, *names: str) -> dict[str, str]:
        """Returns the id of each job that these applications have printed with this outcome."""
        text = "".join((self.place / f"{name}.log").read_text(errors="replace") for name in names)
        return dict(re.findall(rf"^{outcome} (\d+) (\d+)\n", text, re.MULTILINE))

    def acknowledged(self) -> dict[str, str]:
        return self.jobs("acknowledged", "producers")

    def add_jobs(self) -> None:
        goal = len(self.acknowledged()) + JOBS_PER_STEP
        wait("more jobs", lambda: len(self.acknowledged()) >= goal)

    def flush_and_restore(self) -> None:
        wait("a job that is done", lambda: self.jobs("done", "slow"))
        self.add_jobs()
        ask(self.ports[2], "SET", "session", "kept")
        ask(self.ports[2], "FLUSHALL")
        self.add_jobs()
        self.step("--exclude")
        if "kept" not in ask(self.ports[2], "GET", "session"):
            raise Failed("the key beside the queue is not back")
        self.step("--into-db")

    def run(self) -> str:
        with self.application("slow", self.ports[1:], **SLOW_WORKER):
            with self.application("producers", self.ports):
                self.flush_and_restore()
            acknowledged = self.acknowledged()

            def lost() -> set[str]:
                return acknowledged.keys() - self.jobs("done", "slow", "fast", "extra").keys()

            with (
                self.application("fast", self.ports[2:], **FAST_WORKER),
                self.application("extra", self.ports, DB="9", **FAST_WORKER),
            ):
                try:
                    wait("the acknowledged jobs", lambda: not lost())
                except Failed:
                    raise Failed(f"BullMQ lost {len(lost())} of {len(acknowledged)} jobs") from None
        recovered = self.jobs("done", "extra").keys() - self.jobs("done", "slow", "fast").keys()
        reused = len(acknowledged) - len(set(acknowledged.values()))
        counts = f"{len(recovered)} were recovered, {reused} ids were used twice"
        if not (recovered and reused):
            raise Failed(f"the flush did no harm: {counts}")
        return f"BullMQ ran all {len(acknowledged)} acknowledged jobs; {counts}"


def check(quorate: str) -> str:
    with temporary_machine() as machine:
        cluster = Cluster(machine, quorate)
        packages.for_node(machine.folder, HERE / "undo.mjs")
        cluster.start()
        try:
            return f"ok {TITLE}: {Recovery(quorate, machine.folder, cluster.ports).run()}"
        except (Failed, subprocess.TimeoutExpired) as failure:
            print(machine.log_tails(), file=sys.stderr)
            return f"FAILED {TITLE}: {failure}"


if __name__ == "__main__":
    line = check(os.path.abspath(sys.argv[1]))
    print(line)
    sys.exit(line.startswith("FAILED"))
