"""streaQ, which is built on functions and streams, with its caller and its worker at different nodes."""

from __future__ import annotations

import subprocess
import sys
from datetime import timedelta
from typing import Any

from anyio.from_thread import start_blocking_portal
from checks import PORTS, check, same
from streaq import StreaqRetry, Worker

TIMEOUT_SECONDS = 30
IS_WORKER = sys.argv[1:] == ["worker"]
queue = Worker(redis_url=f"redis://127.0.0.1:{PORTS[1 if IS_WORKER else 0]}")


@queue.task
async def divide(dividend: int, divisor: int = 2) -> int:
    return dividend // divisor


@queue.task
async def succeed_at_third_try() -> None:
    if succeed_at_third_try.context.tries < 3:
        raise StreaqRetry(delay=timedelta(milliseconds=100))


async def outcome(job: Any) -> Any:
    """Awaiting a job enqueues it."""
    await job
    return await job.result(TIMEOUT_SECONDS)


async def result_and_error() -> None:
    same((await outcome(divide.enqueue(42))).result, 21)
    same(type((await outcome(divide.enqueue(1, 0))).exception), ZeroDivisionError)


async def retries() -> None:
    done = await outcome(succeed_at_third_try.enqueue())
    same((done.success, done.tries), (True, 3))


async def delay() -> None:
    done = await outcome(divide.enqueue(8).start(delay=1))
    same((done.result, done.start_time - done.created_time >= 1000), (4, True))


async def dependency() -> None:
    same((await outcome(divide.enqueue(100).then(divide))).result, 25)


if IS_WORKER:
    queue.run_sync()
else:
    worker = subprocess.Popen([sys.executable, __file__, "worker"])
    with start_blocking_portal() as loop, loop.wrap_async_context_manager(queue):
        check("streaQ returns a result and an error", lambda: loop.call(result_and_error))
        check("streaQ retries a job", lambda: loop.call(retries))
        check("streaQ delays a job", lambda: loop.call(delay))
        check("streaQ passes a result on to the next job", lambda: loop.call(dependency))
    worker.terminate()
