"""Checks that keys which the source always has are never missing at the target."""

import threading
from contextlib import suppress

from sources import TAGS, Alone
from support.cluster import Failed
from support.resp import Connection, ErrorReply

PAUSE_SECONDS = 0.01
KEYS = [f"{{{tag}}}kept" for tag in TAGS]


def write_kept_keys(source: Alone) -> None:
    for server in source.primaries():
        with Connection(server.port) as connection:
            for key in KEYS:
                # Only the primary that has the key accepts the write.
                with suppress(ErrorReply):
                    connection.call("SET", key, 1)


class Reader(threading.Thread):
    def __init__(self, port: int) -> None:
        super().__init__(daemon=True)
        self.port = port
        self.stopped = threading.Event()
        self.counts: set[str] = set()

    def run(self) -> None:
        while not self.stopped.wait(PAUSE_SECONDS):
            with suppress(OSError, ErrorReply), Connection(self.port) as connection:
                while not self.stopped.wait(PAUSE_SECONDS):
                    self.counts.add(str(connection.call("EXISTS", *KEYS)))

    def check(self) -> None:
        self.stopped.set()
        self.join()
        if self.counts != {str(len(KEYS))}:
            raise Failed(f"of {len(KEYS)} keys that the source always had, the target showed {sorted(self.counts)}")
