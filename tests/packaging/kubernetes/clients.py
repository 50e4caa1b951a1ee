"""The clients that run during the scenarios: BullMQ with a ledger, and a writer at each pod that never retries."""

import json
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from kubelet import Pod
from releases import Release, eventually
from support.resp import TIMEOUT_SECONDS, Connection, ErrorReply

WRITE_PAUSE_S = 0.02


class PodConnection(Connection):
    """A connection to one pod. With a CA it uses TLS, and expects a certificate for the service."""

    def __init__(self, pod: Pod, authority: str = "", port: str = "redis") -> None:
        self.link = socket.create_connection((pod.address, pod.ports[port]), TIMEOUT_SECONDS)
        if authority:
            tls = ssl.create_default_context(cadata=authority)
            self.link = tls.wrap_socket(self.link, server_hostname=f"quorate.{pod.namespace}.svc")
        self.replies = self.link.makefile("rb")


def accepts(pod: Pod, *login: str, authority: str = "") -> bool:
    try:
        with PodConnection(pod, authority) as connection:
            return connection.call("AUTH", *login) == "OK"
    except (OSError, ErrorReply):
        return False


class Ledger:
    """Runs BullMQ. In the end, every job that it has acknowledged must be completed."""

    def __init__(self, release: Release, **options: object) -> None:
        self.release, place = release, release.kubelet.engine.place
        self.file = place / f"{release.namespace}.ledger"
        self.excused: set[str] = set()
        connection = {"host": release.host, "port": 6379, "password": options.get("password") or release.secret()}
        with self.file.open("w") as ledger, (place / f"{release.namespace}-bullmq.log").open("w") as log:
            command = ["node", place / "jobs.mjs", json.dumps(connection | options)]
            self.process = subprocess.Popen(command, stdout=ledger, stderr=log)

    def __enter__(self) -> "Ledger":
        self.await_progress()
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        try:
            if not failure:
                self.await_progress()
                wanted = self.acknowledged() - self.excused
                for number in range(len(self.release.pods())):
                    await_jobs(self.release, wanted, number)
                print(f"    {len(wanted)} acknowledged jobs are completed at every pod")
        finally:
            self.process.kill()
            self.process.wait()

    def acknowledged(self) -> set[str]:
        return set(self.file.read_text().split())

    def await_progress(self) -> None:
        before = len(self.acknowledged())
        eventually("jobs are acknowledged", lambda: len(self.acknowledged()) > before + 10)

    def excuse_losses(self, candidates: set[str]) -> None:
        """After a disaster, these jobs may be missing. Reports how many are."""
        lost = {job for job in candidates if self.release.quorate("cli", "EXISTS", f"bull:jobs:{job}").strip() == "0"}
        self.excused |= lost
        print(f"    {len(lost)} jobs of the last moments are lost")


def await_jobs(release: Release, wanted: set[str], at: int = 0) -> None:
    def completed() -> set[str]:
        return set(json.loads(release.quorate("cli", "--json", "ZRANGE", "bull:jobs:completed", "0", "-1", at=at)))

    eventually(f"pod {at} has all acknowledged jobs as completed", lambda: wanted <= completed())


class Writer(threading.Thread):
    """Writes at the pod with one number, from when it is ready until it is deleted, and then at its successor."""

    def __init__(self, release: Release, number: int, password: str, authority: str) -> None:
        super().__init__(daemon=True)
        self.release, self.number, self.password, self.authority = release, number, password, authority
        self.count, self.pause_s, self.is_done = 0, 0.0, False
        self.errors: list[str] = []

    def run(self) -> None:
        while not self.is_done:
            pod = self.release.kubelet.running.get((self.release.namespace, f"quorate-{self.number}"))
            if pod and pod.is_ready and not pod.is_deleted():
                try:
                    self.write_at(pod)
                except (OSError, ErrorReply) as error:
                    self.errors.append(f"{time.strftime('%T', time.gmtime())} {pod.name}: {error}")
            time.sleep(WRITE_PAUSE_S)

    def write_at(self, pod: Pod) -> None:
        with PodConnection(pod, self.authority) as connection:
            connection.call("AUTH", self.password)
            while not (self.is_done or pod.is_deleted()):
                began = time.monotonic()
                connection.call("INCR", f"counter-{self.number}")
                self.count += 1
                self.pause_s = max(self.pause_s, time.monotonic() - began)
                time.sleep(WRITE_PAUSE_S)


@contextmanager
def measured(
    what: str, release: Release, pods: int = 3, password: str = "", authority: str = "", allowed: tuple[str, ...] = ()
) -> Iterator[None]:
    """Clients of the first `pods` pods get no errors but the allowed ones. Pauses depend on the machine's load."""
    writers = [Writer(release, number, password or release.secret(), authority) for number in range(pods)]
    try:
        for writer in writers:
            writer.start()
        eventually("the writers have begun", lambda: all(writer.count for writer in writers[: len(release.pods())]))
        yield
        counts = {writer: writer.count for writer in writers}
        eventually("the writers go on", lambda: all(writer.count > count for writer, count in counts.items()))
    finally:
        for writer in writers:
            writer.is_done = True
    for writer in writers:
        writer.join()
    errors = [error for writer in writers for error in writer.errors]
    count, pause_ms = sum(writer.count for writer in writers), 1000 * max(writer.pause_s for writer in writers)
    print(f"    {what}: {count} writes, {len(errors)} errors, longest pause {pause_ms:.0f} ms")
    assert all(any(code in error for code in allowed) for error in errors), errors[:10]
