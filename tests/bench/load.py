"""Runs `load.c` against a cluster, with 50 connections that send one request at a time."""

from __future__ import annotations

import re
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from servers import LOOPBACK, Server

CLIENTS, KEYS, VALUE = 50, 300_000, "x" * 64
SECONDS_BETWEEN_CHECKPOINTS, SECONDS_MAX = 0.5, 1800


@dataclass(frozen=True)
class Side:
    name: str
    server: Server
    # A request of `load.c`.
    request: str
    nodes: tuple[int, ...] = (0,)


@dataclass(frozen=True)
class Sample:
    rate: float
    # The p50, p99 and p99.9 in milliseconds, and the microseconds of CPU time per request of all servers and of the
    # busiest one.
    costs: tuple[float, ...]
    steal: float


def build_client(folder: Path) -> Path:
    subprocess.run(["cc", "-O2", "-o", folder / "load", Path(__file__).with_name("load.c")], check=True)
    return folder / "load"


def stolen_and_total_ticks() -> tuple[int, int]:
    ticks = [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]
    return ticks[7], sum(ticks)


def write_checkpoints(server: Server, count: int = 1) -> None:
    command = "BGSAVE" if server.program.kind == "quorate" else "BGREWRITEAOF"
    for _ in range(count):
        time.sleep(SECONDS_BETWEEN_CHECKPOINTS)
        for port in server.ports:
            if not re.match(r"\+|.*in progress", reply := server.ask(port, command)):
                raise SystemExit(f"{command} is answered with {reply!r}")
        server.wait_for_checkpoints()


def fill(client: Path, server: Server) -> None:
    """Writes all keys. Each run of `load.c` begins with the first key, so one run must reach the last."""
    if server.program.kind != "etcd":
        return server.fill(KEYS, VALUE)
    side, seconds = Side("etcd", server, "put"), 2.0
    while (rate := measure(client, side, seconds).rate) * seconds < KEYS:
        seconds = 1.2 * KEYS / rate


def measure(client: Path, side: Side, seconds: float, rate: float | None = None,
            task: Callable[[Server], None] | None = None) -> Sample:
    """Runs for `seconds`, or at a `rate` until the `task` is done."""
    server, ports = side.server, side.server.leader_first()
    if server.program.kind == "redis-aof":
        server.prepare_for_waitaof(side.request.endswith("waitaof"))
    words = [client, side.request, LOOPBACK, ",".join(str(ports[node]) for node in side.nodes), CLIENTS, seconds, KEYS]
    before, ticks = server.cpu_seconds_of_each(), stolen_and_total_ticks()
    with subprocess.Popen([*map(str, words), *([str(rate)] if rate else [])], stdout=subprocess.PIPE) as load:
        try:
            if task:
                task(server)
                load.terminate()
            output = load.communicate()[0]
        finally:
            load.kill()
    if load.returncode:
        raise SystemExit(f"the load on {side.name} has failed")
    stolen, total = (now - then for now, then in zip(stolen_and_total_ticks(), ticks))
    server.settle()
    latencies = sorted(map(float, output.split()))
    cpu = [(now - then) * 1e6 / len(latencies) for now, then in zip(server.cpu_seconds_of_each(), before)]
    percentiles = [latencies[int(len(latencies) * share)] for share in (0.5, 0.99, 0.999)]
    return Sample(rate or len(latencies) / seconds, (*percentiles, sum(cpu), max(cpu)), stolen / total)
