"""What `standby` and `promote` share: a standby, writes to its source, and the wait for its copy."""

from __future__ import annotations

import os
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from servers import LOOPBACK, Program, Server, Settings, ask

VALUE_SIZE, PER_PIPELINE, PATIENCE_SECONDS = 1000, 30, 1800


class Standby(Server):
    def __init__(self, program: Program, settings: Settings, source: int) -> None:
        super().__init__(program, settings)
        self.source = source

    def arguments(self, node: int) -> list[object]:
        return [*super().arguments(node), "--standby-of", f"{LOOPBACK}:{self.source}"]

    def serves(self) -> bool:
        """A standby refuses reads until its copy is complete, and `lag` waits for that."""
        return self.leader() is not None


def fill(port: int, megabytes: int) -> None:
    write(port, b"key:", megabytes * 10**6 // VALUE_SIZE, VALUE_SIZE, float("inf"))


def write(port: int, prefix: bytes, count: int, size: int, rate: float) -> float:
    """Sets `count` keys to values of `size` bytes, at most `rate` a second. Returns the rate that was reached."""
    began, head = time.monotonic(), b"*3\r\n$3\r\nSET\r\n$%d\r\n%b" % (len(prefix) + 8, prefix)
    with socket.create_connection((LOOPBACK, port), 60) as link, link.makefile("rb") as replies:
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with ThreadPoolExecutor() as pool:
            answers = pool.submit(replies.read, 5 * count)
            for first in range(0, count, PER_PIPELINE):
                time.sleep(max(0, began + first / rate - time.monotonic()))
                keys = range(first, min(count, first + PER_PIPELINE))
                link.sendall(b"".join(head + b"%08d\r\n$%d\r\n%b\r\n" % (n, size, os.urandom(size)) for n in keys))
            assert answers.result() == b"+OK\r\n" * count
    return count / (time.monotonic() - began)


def lag(source: int, copy: int) -> float:
    """Returns the seconds from the acknowledgement of a write at `source` until `copy` has it."""
    mark = str(time.time_ns())
    assert ask(source, "SET", "mark", mark).startswith("+OK")
    began = time.monotonic()
    while mark not in ask(copy, "GET", "mark"):
        if time.monotonic() > began + PATIENCE_SECONDS:
            sys.exit("the standby did not catch up")
        time.sleep(0.01)
    return time.monotonic() - began
