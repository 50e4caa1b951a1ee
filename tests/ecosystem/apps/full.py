"""Fills the memory of three nodes with the jobs of BullMQ, Celery, RQ and Sidekiq, one library after the other.

A producer adds jobs until it gets OOM. The limit is then halved, so that the memory stays full for long, and only
then does a worker start, at another node. A second producer must get OOM at once, and the worker must run every job.

    python3 tests/ecosystem/apps/full.py QUORATE
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parents[1]))
import packages
from moving import STEP_SECONDS, running, wait
from support.cluster import Cluster, Failed, temporary_machine
from support.resp import ask
from support.skip import installed

TITLE = "draining a full memory"
LIMIT = 512 * 1024
OOM = "used memory > 'maxmemory'"


@dataclass
class Library:
    """The producer prints `added NUMBER` for each job, and its error. The worker prints `done NUMBER`."""

    name: str
    producer: list[str]
    worker: list[str]


def libraries(place: Path) -> list[Library]:
    python, jobs, ruby = str(packages.python()), str(HERE / "full_jobs.py"), str(HERE / "full.rb")
    celery = [python, "-m", "celery", "-A", "full_jobs", "worker", "--concurrency", "2"]
    found = [
        Library("Celery", [python, jobs, "celery"], celery),
        Library("RQ", [python, jobs, "rq"], [python, "-m", "rq.cli", "worker", "--with-scheduler"]),
    ]
    if installed("node", "npm"):
        packages.for_node(place, HERE / "full.mjs")
        found.append(Library("BullMQ", ["node", "full.mjs", "produce"], ["node", "full.mjs", "work"]))
    if installed("sidekiq"):
        found.append(Library("Sidekiq", ["ruby", ruby], ["sidekiq", "--require", ruby, "--concurrency", "2"]))
    return found


def variables(port: int) -> dict[str, str]:
    url = f"redis://127.0.0.1:{port}"
    return dict(PORT=str(port), REDIS_URL=url, RQ_REDIS_URL=url, PYTHONPATH=str(HERE), PYTHONDONTWRITEBYTECODE="1")


def produce(library: Library, place: Path, port: int) -> set[str]:
    """Returns the jobs that were added before OOM."""
    environment = os.environ | variables(port)
    done = subprocess.run(
        library.producer, cwd=place, env=environment, capture_output=True, text=True, timeout=STEP_SECONDS
    )
    if OOM not in done.stderr:
        raise Failed(f"the producer did not get OOM:\n{done.stderr[-1000:]}")
    return set(re.findall(r"^added (\d+)$", done.stdout, re.MULTILINE))


def set_limit(ports: list[int], limit: int) -> None:
    for port in ports:
        if not ask(port, "CONFIG", "SET", "maxmemory", str(limit)).startswith("+OK"):
            raise Failed("CONFIG SET was refused")


def drain(library: Library, place: Path, ports: list[int]) -> str:
    ask(ports[0], "FLUSHDB")
    set_limit(ports, LIMIT)
    added = produce(library, place, ports[0])
    set_limit(ports, LIMIT // 2)
    if not added or produce(library, place, ports[2]):
        raise Failed("a producer must add jobs until the memory is full, and none afterwards")
    log = place / f"{library.name}.log"

    def left() -> set[str]:
        return added - set(re.findall(r"done (\d+)\n", log.read_text(errors="replace")))

    with running(library.worker, log, variables(ports[1])):
        try:
            wait("the jobs", lambda: not left())
        except Failed:
            raise Failed(f"{len(left())} of {len(added)} jobs are left") from None
    # Sidekiq's heartbeat is refused, which does not stop its jobs.
    if OOM in log.read_text(errors="replace") and library.name != "Sidekiq":
        raise Failed("the worker got OOM")
    return f"ran all {len(added)} jobs"


def checks(quorate: str) -> list[str]:
    lines = []
    with temporary_machine() as machine:
        cluster = Cluster(machine, quorate)
        cluster.start()
        for library in libraries(machine.folder):
            try:
                lines.append(f"ok {TITLE}: {library.name} {drain(library, machine.folder, cluster.ports)}")
            except (Failed, subprocess.TimeoutExpired) as failure:
                print(machine.log_tails(), file=sys.stderr)
                lines.append(f"FAILED {TITLE}: {library.name}: {failure}")
    return lines


if __name__ == "__main__":
    results = checks(os.path.abspath(sys.argv[1]))
    print("\n".join(results))
    sys.exit(any(line.startswith("FAILED") for line in results))
