"""A job for arq. Run as a program, this file is its producer."""

import asyncio

from arq.connections import ArqRedis, RedisSettings
from journal import URL, await_start, note, produce


async def work(_context: object, job: str) -> None:
    note("done", job)


class Worker:
    functions = [work]
    redis_settings = RedisSettings.from_dsn(URL)


async def add(queue: ArqRedis, job: str) -> None:
    # arq returns None if the connection closes during its transaction.
    if not await queue.enqueue_job("work", job):
        raise ConnectionError("the job may not have been added")


if __name__ == "__main__":
    with asyncio.Runner() as runner:
        queue = ArqRedis.from_url(URL)
        produce(lambda job: runner.run(add(queue, job)))
else:
    await_start()
