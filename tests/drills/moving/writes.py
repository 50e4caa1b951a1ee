"""A light load on the source, and a way to read all data that does not rely on `quorate compare`."""

import threading
from contextlib import suppress
from random import Random
from typing import Any

from sources import TAGS, Alone
from support.cluster import until
from support.resp import Connection, ErrorReply

PAUSE_SECONDS = 0.02
YEAR_2100_MS = 4_102_444_800_000
READS = {
    "hash": ["HGETALL"],
    "list": ["LRANGE", "0", "-1"],
    "set": ["SMEMBERS"],
    "stream": ["XRANGE", "-", "+"],
    "string": ["GET"],
    "zset": ["ZRANGE", "0", "-1", "WITHSCORES"],
}


class Writer(threading.Thread):
    """Most of its writes leave a lasting difference if they are lost or applied twice."""

    def __init__(self, source: Alone, random: Random) -> None:
        super().__init__(daemon=True)
        self.source, self.random = source, random
        self.stopped = threading.Event()
        self.attempts = self.acknowledged = 0
        self.written_tags: set[str] = set()

    def run(self) -> None:
        while not self.stopped.wait(PAUSE_SECONDS):
            tag = self.random.choice(TAGS)
            command = self.choose(f"{{{tag}}}")
            # Only the primary that has the key accepts the write.
            for server in self.source.primaries():
                with suppress(OSError, ErrorReply), Connection(server.port) as connection:
                    connection.call(*command)
                    self.acknowledged += 1
                    self.written_tags.add(tag)
                    break
            self.attempts += 1

    def choose(self, prefix: str) -> list[object]:
        number, small = self.attempts, self.random.randrange(5)
        script = "redis.call('INCR', KEYS[1]) redis.call('RPUSH', KEYS[2], ARGV[1])"
        commands: list[list[object]] = [
            ["APPEND", f"{prefix}text", f"{number},"],
            ["DEL", f"{prefix}{small}"],
            ["EVAL", script, 2, f"{prefix}count", f"{prefix}list", number],
            ["HINCRBY", f"{prefix}hash", small, 1],
            ["SADD", f"{prefix}set", number],
            ["SET", f"{prefix}{small}", number, "PXAT", YEAR_2100_MS + number],
            ["XADD", f"{prefix}stream", "*", "number", number],
            ["ZINCRBY", f"{prefix}zset", 1, small],
        ]
        return self.random.choice(commands)

    def wait_for_writes(self) -> None:
        self.written_tags.clear()
        until(lambda: len(self.written_tags) == len(TAGS), "the source accepts writes")

    def wait_for_attempts(self, count: int) -> None:
        goal = self.attempts + count
        until(lambda: self.attempts >= goal, "the source answers writes")

    def stop(self) -> None:
        self.stopped.set()
        self.join()


def contents(port: int) -> dict[str, object]:
    """The value and the expiry time of every key."""
    with Connection(port) as connection:
        keys: Any = connection.call("KEYS", "*")
        return {key: (value_of(connection, key), connection.call("PEXPIRETIME", key)) for key in keys}


def value_of(connection: Connection, key: str) -> object:
    kind = str(connection.call("TYPE", key))
    command, *arguments = READS[kind]
    value: Any = connection.call(command, key, *arguments)
    if kind == "hash":
        return dict(zip(value[::2], value[1::2]))
    return sorted(value) if kind == "set" else value
