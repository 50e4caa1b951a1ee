"""A BullMQ producer and worker that are started once, and find the open cluster through the Sentinels."""

import time
from pathlib import Path
from typing import Any

from ecosystem.apps import packages

from .cluster import TIMEOUT_SECONDS, Failed, Machine, sleep
from .resp import Connection

QUEUE = "{orders}"
POLL_SECONDS = 0.01


class SentinelJobs:
    def __init__(self, machine: Machine, sentinel_ports: list[int]) -> None:
        script = Path(__file__).with_suffix(".mjs")
        packages.for_node(machine.folder, script)
        # The port only names the log.
        self.process = machine.start(machine.port(), "node", machine.folder / script.name, QUEUE, *sentinel_ports)

    def await_job(self, port: int) -> None:
        """Waits until the cluster of this node is open, and a job that was added after that has been completed."""
        end = time.monotonic() + TIMEOUT_SECONDS
        with Connection(port) as connection:
            while "standing:open" not in str(connection.call("INFO")):
                self.pause(end, f"the cluster of port {port} opens")
            # Jobs up to this one may have been copied from another cluster.
            last = int(str(connection.call("GET", f"bull:{QUEUE}:id") or 0))
            while latest_completed(connection) <= last:
                self.pause(end, f"BullMQ adds and completes a job in the cluster of port {port}")

    def pause(self, end: float, what: str) -> None:
        if self.process.poll() is not None:
            raise Failed(f"BullMQ has ended with code {self.process.returncode}")
        if time.monotonic() > end:
            raise Failed(f"not within {TIMEOUT_SECONDS} s: {what}")
        sleep(POLL_SECONDS)


def latest_completed(connection: Connection) -> int:
    """Returns the id of the job that was completed last, or 0."""
    ids: Any = connection.call("ZRANGE", f"bull:{QUEUE}:completed", -1, -1)
    return int(ids[0]) if ids else 0
