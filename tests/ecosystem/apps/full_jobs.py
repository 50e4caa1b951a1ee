"""The jobs and producers of Celery and RQ, for full.py."""

from __future__ import annotations

import itertools
import os
import sys

from celery import Celery
from celery.signals import task_success
from redis import Redis
from rq import Callback, Queue
from rq.job import Job

URL = os.environ["REDIS_URL"]
app = Celery("full", broker=URL, backend=URL)


def work(number: int, _text: str) -> int:
    return number


def report(result: int, **_: object) -> None:
    os.write(1, f"done {result}\n".encode())


def on_rq_success(_job: Job, _connection: Redis, result: int) -> None:
    report(result)


task = app.task(name="work")(work)
task_success.connect(report)

if __name__ == "__main__":
    queue = Queue(connection=Redis.from_url(URL))
    for number in itertools.count():
        # RQ compresses its jobs.
        text = os.urandom(4000).hex()
        if sys.argv[1] == "celery":
            task.delay(number, text)
        else:
            queue.enqueue("full_jobs.work", number, text, on_success=Callback("full_jobs.on_rq_success"))
        print(f"added {number}")
