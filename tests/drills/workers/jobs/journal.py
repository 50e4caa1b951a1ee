"""What the Python programs share. `../libraries.py` describes the journal, and what a program must do."""

import os
import sys
import time
import traceback
from collections.abc import Callable

URL = f"redis://127.0.0.1:{os.environ['PORT']}"


def note(event: str, job: str = "") -> None:
    with open(os.environ["JOURNAL"], "a") as journal:
        journal.write(f"{event} {job}\n")


def produce(add: Callable[[str], object]) -> None:
    for job in map(str.strip, sys.stdin):
        try:
            add(job)
        except Exception:
            traceback.print_exc(limit=0)
            note("refused", job)
        else:
            note("accepted", job)


def await_start() -> None:
    note("loaded")
    while not os.path.exists("start"):
        time.sleep(0.1)
