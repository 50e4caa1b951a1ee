"""A small RESP2 client. Unlike client libraries it never retries, so a test sees every error."""

from __future__ import annotations

import socket

LOOPBACK = "127.0.0.1"
TIMEOUT_SECONDS = 30
Reply = str | int | None | list["Reply"]


class ErrorReply(Exception):
    """The server has answered with an error."""


def encode(*words: object) -> bytes:
    parts = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


def ask(port: int, *words: str, address: str = LOOPBACK) -> str:
    """The unparsed reply to one request, if it is short; empty if the server does not answer."""
    try:
        with socket.create_connection((address, port), TIMEOUT_SECONDS) as link:
            link.sendall(encode(*words))
            return link.recv(1 << 16).decode()
    except OSError:
        return ""


class Connection:
    def __init__(self, port: int, link: socket.socket | None = None) -> None:
        self.port = port
        self.link = link or socket.create_connection((LOOPBACK, port), TIMEOUT_SECONDS)
        self.replies = self.link.makefile("rb")

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *_: object) -> None:
        self.replies.close()
        self.link.close()

    def call(self, *words: object) -> Reply:
        self.link.sendall(encode(*words))
        return self.read()

    def read(self) -> Reply:
        line = self.replies.readline().decode()
        if not line.endswith("\r\n"):
            raise ConnectionError("the server has closed the connection")
        kind, text = line[0], line[1:-2]
        if kind == "-":
            raise ErrorReply(text)
        if kind == "+":
            return text
        number = int(text)
        if kind == ":":
            return number
        if number < 0:
            return None
        if kind == "*":
            return [self.read() for _ in range(number)]
        body = self.replies.read(number + 2)
        if len(body) < number + 2:
            raise ConnectionError("the server has closed the connection within a reply")
        return body[:-2].decode()
