"""A job for huey. Run as a program, this file is its producer."""

from huey import RedisHuey
from journal import URL, await_start, note, produce

huey = RedisHuey(url=URL)


def work(job: str) -> None:
    note("done", job)


# huey finds a task by the name of its module, which must be the same in the producer and the worker.
work.__module__ = "with_huey"
task = huey.task()(work)

if __name__ == "__main__":
    produce(task)
else:
    await_start()
