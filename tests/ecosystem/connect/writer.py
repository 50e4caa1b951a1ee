"""Appends numbers to a list, or to LISTS of them in turn, with the client of an example, and goes on after errors."""

from __future__ import annotations

import os
import socket
import sys
import time
from typing import Any

from example import client
from redis.exceptions import RedisClusterException, RedisError

NUMBERS_MAX = 10_000
INTERVAL_SECONDS = 0.04
KEY, LISTS = os.environ["KEY"], int(os.environ.get("LISTS", 0))
look_up = socket.getaddrinfo


def name_server(host: str, *rest: Any, **named: Any) -> list[Any]:
    """Stands in for DNS, with one name that has the addresses of all nodes."""
    hosts = os.environ["ADDRESSES"].split() if host == "quorate.internal" else [host]
    return [found for one in hosts for found in look_up(one, *rest, **named)]


setattr(socket, "getaddrinfo", name_server)
for number in range(NUMBERS_MAX):
    try:
        client.rpush(f"{KEY}:{number % LISTS}" if LISTS else KEY, number)
        print("acknowledged", number, flush=True)
    except (RedisError, RedisClusterException) as error:
        print(repr(error), file=sys.stderr)
    time.sleep(INTERVAL_SECONDS)
