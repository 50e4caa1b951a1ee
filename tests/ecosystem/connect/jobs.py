"""A task for the Celery application of an example. Run as a program, it adds such tasks."""

from __future__ import annotations

import os
import sys
import time

from example import app
from kombu.exceptions import OperationalError
from redis import RedisError

NUMBERS_MAX = 10_000
INTERVAL_SECONDS = 0.04
app.conf.task_default_queue = os.environ["KEY"]


@app.task(name="note")
def note(number: int) -> None:
    # A worker sends `sys.stdout` to its log.
    os.write(1, f"done {number}\n".encode())


if __name__ == "__main__":
    for number in range(NUMBERS_MAX):
        try:
            note.delay(number)
            print("acknowledged", number, flush=True)
        except (OperationalError, RedisError) as error:
            print(repr(error), file=sys.stderr)
        time.sleep(INTERVAL_SECONDS)
