"""Locks and rate limits of Python, each shared by clients of different nodes."""

import asyncio
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import aioredlock
import flask
import flask_limiter
import pottery
import pyrate_limiter
import redis
import redis_lock
from checks import PORTS, check, same


def limiter(strategy):
    name, clients = uuid.uuid4().hex, []
    for port in PORTS:
        app = flask.Flask("app")
        app.route("/")(lambda: "fine")
        uri = f"redis://localhost:{port}"
        flask_limiter.Limiter(lambda: name, app=app, default_limits=["3/hour"], storage_uri=uri, strategy=strategy)
        clients.append(app.test_client())
    same([clients[turn % len(clients)].get("/").status_code for turn in range(5)], [200, 200, 200, 429, 429])


async def redlock():
    name = uuid.uuid4().hex
    first, second = (aioredlock.Aioredlock([("127.0.0.1", port)], retry_count=1) for port in PORTS[:2])
    lock = await first.lock(name, 10)
    [refused] = await asyncio.gather(second.lock(name, 10), return_exceptions=True)
    assert isinstance(refused, aioredlock.LockError), refused
    await lock.extend()
    await lock.release()
    await (await second.lock(name, 10)).release()
    await asyncio.gather(first.destroy(), second.destroy())


def at_once(count, use):
    """Runs threads that each have a client of the next node, and returns their results."""
    with ThreadPoolExecutor(count) as pool:
        return list(pool.map(use, [redis.Redis(port=PORTS[turn % len(PORTS)]) for turn in range(count)]))


def excludes(lock):
    """No increment is lost, though each holder reads and writes in two steps."""
    name = uuid.uuid4().hex

    def increment(client):
        with lock(client, name):
            before = int(client.get(f"{name}:count") or 0)
            time.sleep(0.01)
            client.set(f"{name}:count", before + 1)
        return before

    same(sorted(at_once(12, increment)), list(range(12)))


def leaky_bucket():
    name, rates = uuid.uuid4().hex, [pyrate_limiter.Rate(5, pyrate_limiter.Duration.HOUR)]

    def acquire(client):
        bucket = pyrate_limiter.RedisBucket.init(rates, client, name)
        return pyrate_limiter.Limiter(bucket).try_acquire(uuid.uuid4().hex, blocking=False)

    same(sum(at_once(12, acquire)), 5)


check("Flask-Limiter, fixed window", lambda: limiter("fixed-window"))
check("Flask-Limiter, sliding window counter", lambda: limiter("sliding-window-counter"))
check("Flask-Limiter, moving window", lambda: limiter("moving-window"))
check("pyrate-limiter", leaky_bucket)
check("aioredlock", lambda: asyncio.run(redlock()))
check("python-redis-lock", lambda: excludes(lambda client, name: redis_lock.Lock(client, name, expire=60)))
check("pottery", lambda: excludes(lambda client, name: pottery.Redlock(key=name, masters={client})))
