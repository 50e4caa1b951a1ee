"""Locks and rate limits of Python, each shared by clients of different nodes."""

import asyncio
import uuid

import aioredlock
import flask
import flask_limiter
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


check("Flask-Limiter, fixed window", lambda: limiter("fixed-window"))
check("Flask-Limiter, sliding window counter", lambda: limiter("sliding-window-counter"))
check("aioredlock", lambda: asyncio.run(redlock()))
