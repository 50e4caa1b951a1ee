"""What the manual says about its Python application, checked with that application's own files and fixture."""

import os
import re
import threading
import time
import uuid
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from kombu.exceptions import OperationalError
from redis import Redis, RedisError
from redis.sentinel import Sentinel

Demo = Callable[[str], None]
KILLS = 10
THREADS = 8
PATIENCE_SECONDS = 60


def repeat(request: Callable[[], Any]) -> Any:
    """Repeats a request until it returns something."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while time.monotonic() < deadline:
        with suppress(RedisError):
            if result := request():
                return result
        time.sleep(0.05)
    pytest.fail("the cluster does not serve")


def restart_leader(demo: Demo, meanwhile: Callable[[], Any]) -> None:
    """Kills the leader, calls `meanwhile`, and starts that node again."""
    from store import sentinel

    _, leader = repeat(lambda: sentinel.discover_master("mymaster"))
    demo(f"kill {leader}")
    meanwhile()
    demo(f"start {leader}")
    with Redis(port=leader) as node:
        repeat(lambda: node.set("restarted", 1))


def test_resends_inflate_a_plain_counter_but_not_the_script(demo: Demo) -> None:
    from store import client, count_once, with_retries

    is_over = threading.Event()

    def keep_calling(count: Callable[[], int]) -> int:
        calls = 0
        while not is_over.is_set():
            count()
            calls += 1
        return calls

    def count_plainly() -> int:
        return with_retries(lambda: client.incr("plain"))

    def count_with_id() -> int:
        return count_once("once", uuid.uuid4().hex)

    def await_progress() -> None:
        before = int(repeat(lambda: client.get("once")))
        repeat(lambda: int(client.get("once")) > before + 10 * THREADS)

    with ThreadPoolExecutor(2 * THREADS) as pool:
        plain = [pool.submit(keep_calling, count_plainly) for _ in range(THREADS)]
        once = [pool.submit(keep_calling, count_with_id) for _ in range(THREADS)]
        try:
            for _ in range(KILLS):
                await_progress()
                restart_leader(demo, await_progress)
        finally:
            is_over.set()
    plain_calls, once_calls = (sum(thread.result() for thread in threads) for threads in (plain, once))
    plain_count, once_count = (int(value) for value in client.mget("plain", "once"))
    print(f"\n{KILLS} kills: {plain_calls} calls of INCR counted {plain_count}")
    print(f"{KILLS} kills: {once_calls} calls of count_once counted {once_count}")
    assert once_count == once_calls
    assert plain_count > plain_calls, "no kill has hit a write, so this run shows nothing"


def ports_after_a_race(sentinel: Sentinel) -> set[int]:
    """Lets two threads look for the master, so that both skip the first Sentinel before either is answered."""
    first, second, _ = sentinel.sentinels
    gate, masters = threading.Barrier(2), second.sentinel_masters

    def answer_together() -> dict[str, Any]:
        # The other thread never arrives if a lock holds it back.
        with suppress(threading.BrokenBarrierError):
            gate.wait(1)
        return repeat(masters)

    with pytest.MonkeyPatch.context() as patch, ThreadPoolExecutor(2) as pool:
        patch.setattr(first, "sentinel_masters", dict)
        patch.setattr(second, "sentinel_masters", answer_together)
        list(pool.map(sentinel.discover_master, ["mymaster"] * 2))
    return {int(one.connection_pool.connection_kwargs["port"]) for one in sentinel.sentinels}


def test_threads_lose_a_sentinel_only_without_the_lock(demo: Demo) -> None:
    from store import sentinel

    ports, example = re.findall(r":(\d+)", os.environ["SENTINELS"]), {}
    code = Path("example.txt").read_text()
    exec(re.sub(r"\b263\d\d\b", lambda port: ports[int(port[0]) - 26379], code), example)
    assert len(ports_after_a_race(sentinel)) == 3
    assert len(ports_after_a_race(example["sentinel"])) == 3
    plain = Sentinel([("localhost", port) for port in ports])
    assert len(ports_after_a_race(plain)) == 2, "redis-py is fixed, so the manual needs no SharedSentinel"


def test_celery_needs_no_lock(demo: Demo, monkeypatch: pytest.MonkeyPatch) -> None:
    """The threads of a web server never use one of Celery's Sentinel objects at the same time."""
    from store import SharedSentinel
    from tasks import app

    discover, users, most = Sentinel.discover_master, defaultdict(list), []

    def discover_slowly(sentinel: Sentinel, name: str) -> tuple[str, int]:
        users[sentinel].append(None)
        try:
            time.sleep(0.1)
            if not isinstance(sentinel, SharedSentinel):
                most.append(len(users[sentinel]))
            return discover(sentinel, name)
        finally:
            users[sentinel].pop()

    def send(_: int) -> None:
        """Uses the broker and the result backend, which may both fail during the election."""
        with suppress(OperationalError, RedisError):
            app.send_task("nothing", queue="unread").ready()

    monkeypatch.setattr(Sentinel, "discover_master", discover_slowly)
    with ThreadPoolExecutor(THREADS) as pool:
        list(pool.map(send, range(4 * THREADS)))
        before = len(most)
        restart_leader(demo, lambda: list(pool.map(send, range(4 * THREADS))))
    assert len(most) >= before + THREADS, "the threads have looked for the new leader"
    assert max(most) == 1
