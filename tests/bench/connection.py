"""A connection to a node whose process can be measured."""

import os
import socket
import sys
from pathlib import Path


def request(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


class Node:
    def __init__(self, port: int, pid: int) -> None:
        self.pid, self.link = pid, socket.create_connection(("127.0.0.1", port), 300)
        self.replies = self.link.makefile("rb")

    def call(self, requests: bytes, count: int = 1) -> None:
        self.link.sendall(requests)
        for _ in range(count):
            if (reply := self.replies.readline())[:1] not in (b"+", b":"):
                sys.exit(f"unexpected reply: {reply!r}")

    def loop_ms(self) -> float:
        """Processor time of the main thread, which runs the event loop."""
        return int(Path(f"/proc/{self.pid}/schedstat").read_text().split()[0]) / 1e6

    def resident(self) -> int:
        return int(Path(f"/proc/{self.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
