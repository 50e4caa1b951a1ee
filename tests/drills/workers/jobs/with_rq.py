"""A job for RQ, and the worker's file of settings. Run as a program, this file is its producer."""

from journal import URL, await_start, note, produce
from redis import Redis
from rq import Queue

REDIS_URL = URL


def work(job: str) -> None:
    note("done", job)


if __name__ == "__main__":
    queue = Queue(connection=Redis.from_url(URL))
    produce(lambda job: queue.enqueue("with_rq.work", job))
else:
    await_start()
