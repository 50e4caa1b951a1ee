"""A job for Celery. Run as a program, this file is its producer."""

from celery import Celery
from journal import URL, await_start, note, produce

app = Celery(broker=URL)


@app.task(name="work")
def work(job: str) -> None:
    note("done", job)


if __name__ == "__main__":
    produce(work.delay)
else:
    await_start()
