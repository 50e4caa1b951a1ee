"""The upgrade from the chart and the program of the last release."""

import json
import re
import signal
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from clients import WRITE_PAUSE_S, Ledger, PodConnection, measured
from guide import Shell, commands
from kubelet import Pod
from nodes import ROOT, run
from releases import Release, eventually, expect_failure
from support.resp import TIMEOUT_SECONDS, Connection, ErrorReply

LAST_RELEASE = re.findall(r"(?m)^last_release=(\w+)", (ROOT / ".ci/run").read_text())[0]
SERVICE_PORT = 6379
READ_FILE = ("cat", "/config/quorate.toml")
# The values of the last release that this one refuses, and those that take their place.
OLD_VALUES = {"config": {"max-memory-policy": "allkeys-lru", "timeout": 600}, "archive": {"restore": True}}
NEW_VALUES = {"config": {"eviction-policy": "allkeys-lru", "timeout": 600}}


def chart_of(commit: str, release: Release) -> Path:
    chart, git = release.kubelet.engine.place / f"{commit}.tgz", ["git", "-c", f"safe.directory={ROOT}", "-C", ROOT]
    run(*git, "archive", "--prefix=quorate/", "-o", chart, f"{commit}:src/deploy/chart")
    return chart


def info(connection: Connection, field: str) -> str:
    return re.findall(rf"(?m)^{field}:(\S*)", str(connection.call("INFO")))[0]


def info_of(pod: Pod, port: str, password: str, field: str) -> str:
    with PodConnection(pod, port=port) as connection:
        connection.call("AUTH", password)
        return info(connection, field)


@contextmanager
def client_of_service(release: Release) -> Iterator[None]:
    """Makes each write to database 1 on a new connection to the service. It must always find a master."""
    password, is_done = release.secret(), threading.Event()
    counts: list[object] = []
    errors: list[str] = []

    def write() -> None:
        while not is_done.wait(5 * WRITE_PAUSE_S):
            try:
                link = socket.create_connection((release.host, SERVICE_PORT), TIMEOUT_SECONDS)
                with Connection(SERVICE_PORT, link) as connection:
                    connection.call("AUTH", password)
                    if (role := info(connection, "role")) != "master":
                        errors.append(f"the role is {role}")
                    connection.call("SELECT", 1)
                    counts.append(connection.call("INCR", "through-the-service"))
            except (OSError, ErrorReply) as error:
                errors.append(f"{time.strftime('%T', time.gmtime())}: {error}")

    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    try:
        eventually("the client of the service has begun", lambda: counts)
        yield
    finally:
        is_done.set()
        writer.join()
    print(f"    the service: {len(counts)} writes, {len(errors)} errors")
    assert not errors, errors[:10]
    assert counts == list(range(1, len(counts) + 1)), "a write is lost or doubled"


def restart_with_new_file(release: Release, pod: Pod) -> None:
    """The container of an old pod ends, and starts again with its old variables and the new chart's file."""
    eventually("the pod has the new file", lambda: "max-memory" not in pod.container.execute(*READ_FILE).stdout)
    pod.container.end(signal.SIGTERM)
    eventually("it is ready again", lambda: pod.restarts and pod.is_ready)
    release.await_members(3)
    assert pod.restarts == 1, "it has refused the file"
    # Without its policy it refuses writes at the limit, which loses no key.
    assert info_of(pod, "redis", release.secret(), "maxmemory_policy") == "noeviction"


def upgrade(release: Release) -> None:
    """The chart and the program of the last release are upgraded, and an old pod restarts meanwhile"""
    shell, (save, apply) = Shell(release), commands("Upgrade from 0.4.0")
    values = OLD_VALUES | {"networkPolicy": {"enabled": True}}
    release.helm("install", "quorate", chart_of(LAST_RELEASE, release), "--values=-", given=json.dumps(values))
    release.await_members(3)
    password, file = release.secret(), shell.folder / "installed.yaml"
    shell.run(save)
    for step in ("step 2", "step 3"):
        expect_failure(step, lambda: shell.run(apply))
    file.write_text(json.dumps(NEW_VALUES | {"master": {"updateStrategy": {"type": "OnDelete"}}}))
    with Ledger(release):
        shell.run(apply)
        restart_with_new_file(release, release.pods()[0])
        with client_of_service(release), measured("rolling update", release):
            file.write_text(json.dumps(NEW_VALUES))
            shell.run(apply)
            release.await_members(3)
    version = run(release.kubelet.engine.program, "--version").split()
    for pod in release.pods():
        assert info_of(pod, "redis", password, "quorate_version") in version, f"{pod.name} is not upgraded"
        assert info_of(pod, "redis", password, "maxmemory_policy") == "allkeys-lru"
    assert sorted(info_of(pod, "node", password, "role") for pod in release.pods()) == ["master", "slave", "slave"]
