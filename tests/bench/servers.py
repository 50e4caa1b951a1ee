"""Starts servers with equal settings, and asks the system what they use."""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent))
from support.resp import LOOPBACK, ask

KINDS = ("quorate", "redis", "redis-aof", "valkey", "valkey-aof", "pogocache", "etcd")
START_SECONDS = 300
KEYS_PER_SCRIPT = 10_000
CORES = sorted(os.sched_getaffinity(0))


@dataclass(frozen=True)
class Program:
    name: str
    kind: str
    path: str
    # The consistency level, if it overrides that of the workload.
    level: str | None = None
    # The values of quorate's --read-lease and --follower-lease.
    read_lease: str | None = None
    follower_lease: str | None = None

    @property
    def logs(self) -> bool:
        return self.kind in ("quorate", "redis-aof", "valkey-aof", "etcd")


@dataclass(frozen=True)
class Host:
    namespace: str
    address: str


@dataclass(frozen=True)
class Settings:
    nodes: int = 1
    fsync: str = "everysec"
    # A folder with `secret`, or with `cert.pem` and `key.pem`.
    tls: Path | None = None
    # The network namespace of each node, unless all listen on loopback.
    hosts: tuple[Host, ...] = ()
    # Whether quorate's nodes answer as Sentinels, on their second ports.
    sentinel: bool = False


def free_ports(count: int) -> list[int]:
    held = [socket.create_server((LOOPBACK, 0)) for _ in range(count)]
    ports = [one.getsockname()[1] for one in held]
    for one in held:
        one.close()
    return ports


class Server:
    """One server process, or those of a cluster. A single one has the first core to itself."""

    def __init__(self, program: Program, settings: Settings) -> None:
        self.program, self.settings = program, settings
        self.folder = Path(tempfile.mkdtemp(prefix="quorate-bench-"))
        ports = free_ports(2 * settings.nodes)
        self.ports, self.second_ports = ports[::2], ports[1::2]
        self.addresses = dict(zip(self.ports, [host.address for host in settings.hosts] or [LOOPBACK] * settings.nodes))
        self.processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Server:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes:
            process.terminate()
        for process in self.processes:
            try:
                process.wait(2)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        shutil.rmtree(self.folder, ignore_errors=True)

    def start(self) -> float:
        """Returns the seconds until it serves."""
        began = time.monotonic()
        for node in range(self.settings.nodes):
            self.processes.append(self.spawn(node))
        while not self.serves():
            if time.monotonic() > began + START_SECONDS or any(one.poll() is not None for one in self.processes):
                raise SystemExit(f"{self.program.name} does not serve:\n{(self.folder / 'log').read_text()[-2000:]}")
            time.sleep(0.01)
        return time.monotonic() - began

    def spawn(self, node: int) -> subprocess.Popen[bytes]:
        (self.folder / str(node)).mkdir(exist_ok=True)
        enter = ["ip", "netns", "exec", self.settings.hosts[node].namespace] if self.settings.hosts else []
        pin = ["taskset", "-c", str(CORES[0])] if self.settings.nodes == 1 else []
        command = [*enter, *pin, self.program.path, *map(str, self.arguments(node))]
        with open(self.folder / "log", "ab") as log:
            return subprocess.Popen(command, cwd=self.folder / str(node), stdout=log, stderr=log)

    def restart(self) -> float:
        for process in self.processes:
            process.terminate()
            process.wait()
        self.processes.clear()
        return self.start()

    def arguments(self, node: int) -> list[object]:
        port, tls, hosts = self.ports[node], self.settings.tls, self.settings.hosts
        address = self.addresses[port]
        if self.program.kind == "quorate":
            names = self.addresses if hosts else dict.fromkeys(self.ports, "localhost")
            peers = ",".join(f"{name}:{other}" for other, name in names.items() if other != port)
            words: list[object] = [port, "--data", "data", "--fsync", self.settings.fsync]
            if self.program.read_lease:
                words += ["--read-lease", self.program.read_lease]
            if self.program.follower_lease:
                words += ["--follower-lease", self.program.follower_lease]
            if self.settings.sentinel:
                words += ["--sentinel-port", self.second_ports[node]]
            if hosts:
                words += ["--listen", address, "--advertise", address, "--trust-network"]
            if peers:
                return words + ["--peers", peers] + (["--secret-file", tls / "secret"] if tls else [])
            if tls:
                words += ["--tls-cert", tls / "cert.pem", "--tls-key", tls / "key.pem", "--tls-ca", tls / "ca.pem"]
            return words
        if self.program.kind == "pogocache":
            return ["-p", port, "--threads", 1, "--maxconns", 10_100]
        if self.program.kind == "etcd":
            own = f"http://{address}:{port}"
            urls = [f"http://{host}:{peer}" for host, peer in zip(self.addresses.values(), self.second_ports)]
            return [f"--name=n{node}", f"--listen-client-urls={own}", f"--advertise-client-urls={own}",
                    f"--listen-peer-urls={urls[node]}", f"--initial-advertise-peer-urls={urls[node]}",
                    "--initial-cluster=" + ",".join(f"n{n}={url}" for n, url in enumerate(urls)), "--log-level=error"]
        words = ["--port", port, "--bind", address, "--save", "", "--repl-diskless-sync-delay", 0]
        words += ["--maxclients", 10_100]
        if hosts:
            words += ["--protected-mode", "no"]
        if self.program.logs:
            words += ["--appendonly", "yes", "--appendfsync", self.settings.fsync]
        if tls:
            words += ["--tls-port", self.second_ports[node], "--tls-auth-clients", "no"]
            words += ["--tls-cert-file", tls / "cert.pem", "--tls-key-file", tls / "key.pem"]
        return words + (["--replicaof", self.addresses[self.ports[0]], self.ports[0]] if node else [])

    def ask(self, port: int, *words: str) -> str:
        return ask(port, *words, address=self.addresses[port])

    def serves(self) -> bool:
        if self.program.kind == "etcd":
            return self.etcd_leader() is not None
        if not all(self.ask(port, "GET", "ready").startswith("$") for port in self.ports):
            return False
        if self.program.kind == "quorate":
            return self.leader() is not None
        return all("master_link_status:up" in self.ask(port, "INFO", "replication") for port in self.ports[1:])

    def etcd_metric(self, port: int, name: str) -> float:
        try:
            with socket.create_connection((self.addresses[port], port), 5) as link:
                link.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
                found = re.search(rf"^{name} (\S+)", link.makefile().read(), re.MULTILINE)
        except OSError:
            return 0
        return float(found[1]) if found else 0

    def etcd_leader(self) -> int | None:
        return next((port for port in self.ports if self.etcd_metric(port, "etcd_server_is_leader")), None)

    def leader(self) -> int | None:
        """The port of the quorate node that leads the strong databases."""
        leads = re.compile(r"(?ms)^node:(\S+)\s.*^leader:\1\s")
        return next((port for port in self.ports if leads.search(self.ask(port, "INFO"))), None)

    def leader_first(self) -> list[int]:
        """The ports, beginning with that of the leader or primary."""
        find = {"quorate": self.leader, "etcd": self.etcd_leader}.get(self.program.kind, lambda: self.ports[0])
        if (first := find()) is None:
            raise SystemExit(f"{self.program.name} has no leader")
        return sorted(self.ports, key=lambda port: port != first)

    def fill(self, keys: int, value: str) -> None:
        """Writes the keys that redis-benchmark and `load.c` ask for, so that no GET misses."""
        script = ("for i = tonumber(ARGV[1]), tonumber(ARGV[2]) do "
                  "redis.call('set', string.format('key:%012d', i), ARGV[3]) end")
        port = self.leader_first()[0]
        for first in range(0, keys, KEYS_PER_SCRIPT):
            last = min(keys, first + KEYS_PER_SCRIPT) - 1
            if (reply := self.ask(port, "EVAL", script, "0", str(first), str(last), value)).startswith("-"):
                raise SystemExit(f"{self.program.name} answers {reply!r} at key {first}")
        if (found := self.ask(port, "DBSIZE")) != f":{keys}\r\n":
            raise SystemExit(f"{self.program.name} answers DBSIZE with {found!r}, not {keys}")
        self.settle()

    def prepare_for_waitaof(self, is_wanted: bool) -> None:
        """The clients repeat WAITAOF with a timeout of 1 ms, which Redis notices only at its highest frequency."""
        self.ask(self.ports[0], "CONFIG", "SET", "hz", "500" if is_wanted else "10")

    def configure(self, settings: dict[str, str]) -> None:
        for port in self.ports:
            for name, value in settings.items():
                if (reply := self.ask(port, "CONFIG", "SET", name, value)) != "+OK\r\n":
                    raise SystemExit(f"{name} is refused: {reply!r}")

    def cpu_seconds(self) -> float:
        return sum(self.cpu_seconds_of_each())

    def cpu_seconds_of_each(self) -> list[float]:
        """Returns for each server the CPU time of all threads, and of child processes that have ended."""
        times = []
        for one in self.processes:
            row = Path(f"/proc/{one.pid}/stat").read_text().rsplit(")", 1)[1].split()
            # What clock_getcpuclockid(3) returns on Linux. Ticks are too coarse for short rounds.
            times.append(sum(map(int, row[13:15])) / os.sysconf("SC_CLK_TCK") + time.clock_gettime(~one.pid << 3 | 2))
        return times

    def resident_bytes(self) -> int:
        return int(Path(f"/proc/{self.processes[0].pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    def settle(self) -> None:
        """Waits for the end of checkpoints and rewrites, which would slow the next server down."""
        if self.program.logs and self.program.kind != "etcd":
            self.wait_for_checkpoints()
            os.sync()

    def wait_for_checkpoints(self) -> None:
        for port in self.ports:
            while "in_progress:1" in self.ask(port, "INFO", "persistence"):
                time.sleep(0.02)
