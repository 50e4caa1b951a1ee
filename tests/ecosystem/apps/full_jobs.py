"""The jobs and producers of Celery and RQ, for full.py."""

from __future__ import annotations

import itertools
import os
import sys

from celery import Celery
from redis import Redis
from rq import Queue

URL = os.environ["REDIS_URL"]
TEXT = "x" * 5000
app = Celery("full", broker=URL, backend=URL)


@app.task(name="work")
def work(number: int, _text: str) -> None:
    os.write(1, f"done {number}\n".encode())


if __name__ == "__main__":
    queue = Queue(connection=Redis.from_url(URL))
    for number in itertools.count():
        if sys.argv[1] == "celery":
            work.delay(number, TEXT)
        else:
            queue.enqueue("os.write", 1, f"done {number}\n".encode(), meta={"text": TEXT})
        print(f"added {number}")
