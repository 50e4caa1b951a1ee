"""RQ with its caller, its worker and an observer each at another node."""

from __future__ import annotations

import subprocess
import sys

from checks import PORTS, check, same
from redis import Redis
from rq import Queue, Worker
from rq.job import Job

TIMEOUT_SECONDS = 30
queue = Queue("jobs", connection=Redis("127.0.0.1", PORTS[0]))
observer = Redis("127.0.0.1", PORTS[2])


def outcome(job: Job) -> tuple[str, object]:
    result = Job.fetch(job.id, observer).latest_result(timeout=TIMEOUT_SECONDS)
    assert result, f"{job.description} has no result"
    return result.type.name, result.return_value


def result_and_error() -> None:
    same(outcome(queue.enqueue("math.factorial", 5)), ("SUCCESSFUL", 120))
    failing = queue.enqueue("math.factorial", -1)
    same(outcome(failing), ("FAILED", None))
    same(queue.failed_job_registry.get_job_ids(), [failing.id])


def dependency() -> None:
    first = queue.create_job("time.time")
    first.save()
    second = queue.enqueue("time.time", depends_on=first)
    same(second.is_deferred, True)
    queue.enqueue_job(first)
    earlier, later = outcome(first), outcome(second)
    same((earlier[0], later[0], earlier < later), ("SUCCESSFUL", "SUCCESSFUL", True))


def many_jobs() -> None:
    """redis-py sends them as one transaction."""
    idle = Queue("idle", connection=observer)
    idle.enqueue_many([Queue.prepare_data("math.factorial", (number,)) for number in range(6000)])
    same(Queue("idle", connection=queue.connection).count, 6000)


words = ["-m", "rq.cli", "worker", "jobs", "--name", "one", "--url", f"redis://127.0.0.1:{PORTS[1]}"]
worker = subprocess.Popen([sys.executable, *words])
check("RQ returns a result and an error", result_and_error)
check("RQ holds a job back until another has run", dependency)
check("RQ enqueues 6,000 jobs at once", many_jobs)
check("RQ lists its worker", lambda: same([one.name for one in Worker.all(observer)], ["one"]))
worker.terminate()
