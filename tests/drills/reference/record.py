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

from hosts import Host
from services import BullMQ
from support.cluster import Failed, until
from support.resp import ErrorReply

PAUSE_SECONDS = 0.08
KINDS = ("job", "append", "delete")
OLD_KEYS = {f"old:{number}": f"{number:0100}" for number in range(3000)}
# This list is large enough to be restored in pieces.
LIST = [f"{number:01000}" for number in range(400)]
# This key is only written where that must leave no trace.
UNWANTED = "unwanted"
WRITE_SECONDS = 5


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
        # Each write goes to one of these hosts, and is of one of these kinds.
        self.hosts: list[Host] = []
        self.kinds: tuple[str, ...] = KINDS
        # The databases that have the jobs. Without any, jobs are not checked.
        self.job_dbs: tuple[int, ...] = (0,)
        # No write is in flight while another thread holds this lock.
        self.paused = threading.RLock()
        self.stopped = threading.Event()

    def renew(self, hosts: list[Host]) -> None:
        """Begins a new record in this cluster, whose jobs must have been run."""
        with self.paused, hosts[0].connect() as connection:
            for key in connection.call("KEYS", "new:*"):
                connection.call("DEL", key)
            connection.call("MSET", *(word for pair in OLD_KEYS.items() for word in pair))
            if not connection.call("EXISTS", "list"):
                connection.call("RPUSH", "list", *LIST)
            self.writes, self.hosts, self.safe_until = [], hosts, 0.0
            if len(self.job_dbs) > 1:
                connection.call("SELECT", self.job_dbs[1])
                connection.call("FLUSHDB")
            self.job_dbs = (0,)

    def write_to(self, hosts: list[Host]) -> None:
        """Directs the load to these nodes, and waits until they have acknowledged every kind of write."""
        with self.paused:
            self.hosts, first = hosts, len(self.writes)

        def kinds() -> set[str]:
            return {write.kind for write in self.writes[first:] if write.acknowledged_at < math.inf}

        until(lambda: not hosts or kinds() == set(self.kinds), "writes are acknowledged")

    def stop(self) -> None:
        self.stopped.set()
        if self.is_alive():
            self.join()

    def run(self) -> None:
        while not self.stopped.wait(PAUSE_SECONDS):
            with self.paused, suppress(OSError):
                if self.hosts and len(self.writes) < len(OLD_KEYS):
                    self.writes.append(Write(len(self.writes), self.random.choice(self.kinds)))
                    self.send(self.writes[-1], self.random.choice(self.hosts))

    def send(self, write: Write, host: Host) -> None:
        number = write.number
        try:
            if write.kind == "job":
                self.bull.call("add", host, number=number)
            else:
                words = ["APPEND", f"new:{number}", number] if write.kind == "append" else ["DEL", f"old:{number}"]
                with host.connect("app", WRITE_SECONDS) as connection:
                    connection.call(*words)
            write.acknowledged_at = time.time()
        except ErrorReply as error:
            write.is_void = str(error).startswith(("LOADING", "NOREPLICAS", "READONLY"))

    def check(self, host: Host, action: str = "list") -> None:
        """Fails unless the cluster has every acknowledged write. With the action `work`, a worker runs the jobs."""
        with self.paused:
            found = self.read(host, action)
            if missing := [write for write in self.missing(found) if self.job_dbs or write.kind != "job"]:
                raise Failed(f"{len(missing)} acknowledged writes are missing, first {missing[0]}")

    def check_until(self, host: Host, complete_until: float) -> set[int]:
        """Like `check`, but allows the cluster to lack writes after this time. Returns the writes that it has."""
        with self.paused:
            found = self.read(host, "list")
            for write in self.missing(found):
                if write.acknowledged_at < complete_until:
                    raise Failed(f"{write} is missing, although all before {complete_until} must be there")
            return found

    def accept_loss(self, host: Host, complete_until: float) -> None:
        """Gives up the writes that the cluster lacks. They must be the last ones, and not older than this time."""
        with self.paused:
            found = self.check_until(host, max(complete_until, self.safe_until))
            missing = self.missing(found)
            if missing and missing[0].number < max(found, default=0):
                raise Failed(f"{missing[0]} is lost, although write {max(found)} is there")
            if missing:
                seconds = missing[-1].acknowledged_at - missing[0].acknowledged_at
                print(f"    {len(found)} writes kept; the last {len(missing)} lost, over {seconds:.1f} s", flush=True)
            for write in self.writes:
                write.is_void = write.number not in found
            self.safe_until = math.inf

    def wait_for(self, host: Host) -> None:
        """Waits until a standby has every acknowledged write."""
        with self.paused:
            until(lambda: not self.missing(self.read(host, "list")), "the standby has all writes")
            self.safe_until = max(self.safe_until, time.time())

    def new_keys(self) -> list[str]:
        """Returns the keys that the acknowledged writes have created."""
        return [f"new:{write.number}" for write in self.missing(set()) if write.kind == "append"]

    def missing(self, found: set[int]) -> list[Write]:
        due = (write for write in self.writes if write.acknowledged_at < math.inf and not write.is_void)
        return [write for write in due if write.number not in found]

    def read(self, host: Host, action: str) -> set[int]:
        """Returns the numbers of the writes that the cluster has. Fails on any data that they don't explain."""
        strings = read_strings(host)
        jobs = [number for db in self.job_dbs for number in self.bull.call(action, host, db=db)]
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


def read_strings(host: Host) -> dict[str, str | None]:
    """Checks the application's login and the list, and returns the keys of the record and any that must not exist."""
    with host.connect("app") as connection:
        if connection.call("LRANGE", "list", 0, -1) != LIST:
            raise Failed("the large list differs")
    with host.connect() as connection:
        keys: Any = [key for pattern in ("old:*", "new:*", UNWANTED) for key in connection.call("KEYS", pattern)]
        values: Any = connection.call("MGET", *keys) if keys else []
        # A standby may apply a deletion between the two requests. MGET also returns nothing for another type.
        return {key: value for key, value in zip(keys, values) if value is not None or connection.call("EXISTS", key)}
