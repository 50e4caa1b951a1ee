"""A light load, the record of what it was told, and the comparison of a cluster with that record.

Writes are numbered, and sent one at a time and only once. Each leaves a trace of its own: a job, a new key, or the
absence of an old key. So the data shows exactly which writes a cluster has.
"""

import math
import threading
import time
from contextlib import suppress
from dataclasses import dataclass
from random import Random
from typing import Any

from services import BullMQ
from support.cluster import Failed, until
from support.resp import Connection, ErrorReply

PAUSE_SECONDS = 0.04
KINDS = ("job", "append", "delete")
OLD_KEYS = {f"old:{number}": f"{number:0100}" for number in range(3000)}
# This list is large enough to be restored in pieces.
LIST = [f"{number:01000}" for number in range(400)]
USER, PASSWORD = "app", "sesame"


@dataclass
class Write:
    number: int
    kind: str
    acknowledged_at: float = math.inf
    # Whether it was refused, or given up in a disaster. It may then never appear.
    is_void: bool = False


class Record(threading.Thread):
    def __init__(self, bull: BullMQ, random: Random) -> None:
        super().__init__(daemon=True)
        self.bull, self.random = bull, random
        self.writes: list[Write] = []
        # No later loss may reach back beyond this time.
        self.safe_until = 0.0
        # Each write goes to one of these ports, and is of one of these kinds.
        self.ports: list[int] = []
        self.kinds: tuple[str, ...] = KINDS
        # No write is in flight while another thread holds this lock.
        self.paused = threading.RLock()
        self.stopped = threading.Event()

    def begin(self, ports: list[int]) -> None:
        with Connection(ports[0]) as connection:
            connection.call("ACL", "SETUSER", USER, "on", f">{PASSWORD}", "~*", "+@all")
            connection.call("MSET", *(word for pair in OLD_KEYS.items() for word in pair))
            connection.call("RPUSH", "list", *LIST)
        self.start()
        self.write_to(ports)

    def write_to(self, ports: list[int]) -> None:
        """Directs the load to these nodes, and waits until they have acknowledged every kind of write."""
        with self.paused:
            self.ports, first = ports, len(self.writes)

        def kinds() -> set[str]:
            return {write.kind for write in self.writes[first:] if write.acknowledged_at < math.inf}

        until(lambda: not ports or kinds() == set(self.kinds), "writes are acknowledged")

    def stop(self) -> None:
        self.stopped.set()
        if self.is_alive():
            self.join()

    def run(self) -> None:
        while not self.stopped.wait(PAUSE_SECONDS) and len(self.writes) < len(OLD_KEYS):
            with self.paused, suppress(OSError):
                if self.ports:
                    self.writes.append(Write(len(self.writes), self.random.choice(self.kinds)))
                    self.send(self.writes[-1], self.random.choice(self.ports))

    def send(self, write: Write, port: int) -> None:
        number = write.number
        try:
            if write.kind == "job":
                self.bull.call("add", port, number=number)
            else:
                words = ["APPEND", f"new:{number}", number] if write.kind == "append" else ["DEL", f"old:{number}"]
                with Connection(port) as connection:
                    connection.call(*words)
            write.acknowledged_at = time.time()
        except ErrorReply as error:
            write.is_void = str(error).startswith(("NOREPLICAS", "READONLY"))

    def check(self, port: int, job_dbs: tuple[int, ...] = (0,), action: str = "list") -> None:
        """Fails unless the cluster has every acknowledged write. With the action `work`, a worker runs the jobs."""
        with self.paused:
            found = self.read(port, job_dbs, action)
            if missing := [write for write in self.missing(found) if job_dbs or write.kind != "job"]:
                raise Failed(f"{len(missing)} acknowledged writes are missing, first {missing[0]}")

    def check_until(self, port: int, complete_until: float) -> set[int]:
        """Like `check`, but allows the cluster to lack writes after this time. Returns the writes that it has."""
        with self.paused:
            found = self.read(port, (0,), "list")
            for write in self.missing(found):
                if write.acknowledged_at < complete_until:
                    raise Failed(f"{write} is missing, although all before {complete_until} must be there")
            return found

    def accept_loss(self, port: int, complete_until: float) -> None:
        """Gives up the writes that the cluster lacks. They must be the last ones, and not older than this time."""
        with self.paused:
            found = self.check_until(port, max(complete_until, self.safe_until))
            missing = self.missing(found)
            if missing and missing[0].number < max(found, default=0):
                raise Failed(f"{missing[0]} is lost, although write {max(found)} is there")
            if missing:
                seconds = missing[-1].acknowledged_at - missing[0].acknowledged_at
                print(f"    {len(found)} writes kept; the last {len(missing)} lost, over {seconds:.1f} s", flush=True)
            for write in self.writes:
                write.is_void = write.number not in found
            self.safe_until = math.inf

    def wait_for(self, port: int) -> None:
        """Waits until a standby has every acknowledged write."""
        with self.paused:
            until(lambda: not self.missing(self.read(port, (0,), "list")), "the standby has all writes")
            self.safe_until = max(self.safe_until, time.time())

    def new_keys(self) -> list[str]:
        """Returns the keys that the acknowledged writes have created."""
        return [f"new:{write.number}" for write in self.missing(set()) if write.kind == "append"]

    def missing(self, found: set[int]) -> list[Write]:
        due = (write for write in self.writes if write.acknowledged_at < math.inf and not write.is_void)
        return [write for write in due if write.number not in found]

    def read(self, port: int, job_dbs: tuple[int, ...], action: str) -> set[int]:
        """Returns the numbers of the writes that the cluster has. Fails on any data that they don't explain."""
        strings = read_strings(port)
        jobs = [number for db in job_dbs for number in self.bull.call(action, port, db=db)]
        found, expected = set(), dict(OLD_KEYS)
        for write in (write for write in self.writes if not write.is_void):
            number = write.number
            if write.kind == "job" and number in jobs:
                jobs.remove(number)
            elif write.kind == "append" and f"new:{number}" in strings:
                expected[f"new:{number}"] = str(number)
            elif write.kind == "delete" and f"old:{number}" not in strings:
                del expected[f"old:{number}"]
            else:
                continue
            found.add(number)
        if jobs:
            raise Failed(f"these jobs exist twice, or should not exist: {jobs}")
        if wrong := sorted(key for key in expected | strings if expected.get(key) != strings.get(key)):
            key = wrong[0]
            raise Failed(f"{len(wrong)} keys differ; {key} is {strings.get(key)} instead of {expected.get(key)}")
        return found


def read_strings(port: int) -> dict[str, str | None]:
    """Checks the user and the list, and returns all other keys but BullMQ's."""
    with Connection(port) as connection:
        if connection.call("LRANGE", "list", 0, -1) != LIST:
            raise Failed("the large list differs")
        connection.call("AUTH", USER, PASSWORD)
        keys: Any = connection.call("KEYS", "*")
        keys = [key for key in keys if key != "list" and not key.startswith("bull:")]
        values: Any = connection.call("MGET", *keys) if keys else []
        # A standby may apply a deletion between the two requests. MGET also returns nothing for another type.
        return {key: value for key, value in zip(keys, values) if value is not None or connection.call("EXISTS", key)}
