"""A job for Dramatiq. Run as a program, this file is its producer."""

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from journal import URL, await_start, note, produce

dramatiq.set_broker(RedisBroker(url=URL))


@dramatiq.actor
def work(job: str) -> None:
    note("done", job)


if __name__ == "__main__":
    produce(work.send)
else:
    await_start()
