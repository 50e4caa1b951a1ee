"""A link between servers that can lose what is sent over it."""

from __future__ import annotations

import socket
import threading
from contextlib import suppress


class Relay:
    """Passes the connections to its own port on to another port of this machine."""

    def __init__(self, target: int) -> None:
        self.target = target
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.listener.getsockname()[1]
        self.links: list[socket.socket] = []
        self.dropping = False
        self.lock = threading.Lock()
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                near = self.listener.accept()[0]
                try:
                    far = socket.create_connection(("127.0.0.1", self.target))
                except OSError:
                    near.close()
                    continue
                with self.lock:
                    self.links += [near, far]
                for source, sink in ((near, far), (far, near)):
                    threading.Thread(target=self.copy, args=(source, sink), daemon=True).start()

    def copy(self, source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                if not self.dropping:
                    sink.sendall(data)
        end(sink)

    def cut(self) -> None:
        """Drops all data from now on, without notifying either side."""
        self.dropping = True

    def mend(self) -> None:
        """Closes the connections, which have lost data. New connections work again."""
        with self.lock:
            for link in self.links:
                end(link)
            self.dropping = False

    def close(self) -> None:
        for link in [self.listener, *self.links]:
            end(link)
            link.close()


def end(link: socket.socket) -> None:
    with suppress(OSError):
        link.shutdown(socket.SHUT_RDWR)
