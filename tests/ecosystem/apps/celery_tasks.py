"""Celery with its caller at one node and its worker at another. Results travel as messages."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from celery import Celery, chain, chord
from checks import PORTS, check, raises, same

IS_CALLER = __name__ == "__main__"
NODE = f"redis://127.0.0.1:{PORTS[0 if IS_CALLER else 1]}"
TIMEOUT_SECONDS = 30
app = Celery("tasks", broker=NODE, backend=NODE)


@app.task(name="divide")
def divide(number: int, by: int) -> int:
    return number // by


@app.task(name="join")
def join(numbers: list[int]) -> str:
    return " ".join(map(str, numbers))


@app.task(name="reverse")
def reverse(text: str) -> str:
    return text[::-1]


def result_and_error() -> None:
    same(divide.delay(42, 6).get(TIMEOUT_SECONDS), 7)
    raises(ZeroDivisionError, lambda: divide.delay(1, 0).get(TIMEOUT_SECONDS))


def chain_and_chord() -> None:
    same(chain(divide.s(100, 5), divide.s(4))().get(TIMEOUT_SECONDS), 5)
    same(chord([divide.s(60, by) for by in range(1, 7)], join.s())().get(TIMEOUT_SECONDS), "60 30 20 15 12 10")


def large_job() -> None:
    """The worker records the job, encoded in Base64, in a transaction."""
    same(reverse.delay("ab" * 3_500_000).get(TIMEOUT_SECONDS) == "ba" * 3_500_000, True)


def remote_control() -> None:
    tasks = app.control.inspect(["worker@test"], timeout=TIMEOUT_SECONDS).registered()
    same(tasks, {"worker@test": ["divide", "join", "reverse"]})


if IS_CALLER:
    words = ["-m", "celery", "-A", Path(__file__).stem, "worker", "--concurrency", "2", "--hostname", "worker@test"]
    worker = subprocess.Popen([sys.executable, *words], cwd=Path(__file__).parent)
    check("Celery returns a result and an error", result_and_error)
    check("Celery runs a chain and a chord", chain_and_chord)
    check("Celery runs a job of 7 MB", large_job)
    check("Celery asks its worker by a broadcast", remote_control)
    worker.terminate()
