"""PostgreSQL with two standbys. A commit waits for the disk of one of them, so a failover keeps it."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from pathlib import Path

from servers import LOOPBACK, START_SECONDS, Program, Server, Settings

SETTINGS = {
    "listen_addresses": LOOPBACK,
    "unix_socket_directories": "",
    "synchronous_standby_names": "ANY 1 (*)",
    "shared_buffers": "1GB",
    "max_wal_size": "4GB",
    "max_connections": "200",
}
# PostgreSQL refuses to run as root.
USER = "nobody" if os.geteuid() == 0 else None


class Postgres(Server):
    def __init__(self, programs: Path) -> None:
        super().__init__(Program("PostgreSQL", "postgres", str(programs / "postgres")), Settings(3, "always"))
        self.programs = programs
        self.folder.chmod(0o777)

    def __exit__(self, *arguments: object) -> None:
        for process in self.processes:
            process.send_signal(signal.SIGQUIT)
        super().__exit__(*arguments)

    def tool(self, name: str, *words: object) -> subprocess.CompletedProcess[str]:
        command = [self.programs / name, "--username", "postgres", *map(str, words)]
        return subprocess.run(command, cwd=self.folder, user=USER, capture_output=True, text=True)

    def query(self, query: str) -> str:
        return self.tool("psql", "-h", LOOPBACK, "-p", self.ports[0], "-Atc", query).stdout.strip()

    def wait_for(self, query: str, answer: str) -> None:
        deadline = time.monotonic() + START_SECONDS
        while self.query(query) != answer:
            if time.monotonic() > deadline or any(one.poll() is not None for one in self.processes):
                raise SystemExit(f"PostgreSQL does not serve:\n{(self.folder / 'log').read_text()[-2000:]}")
            time.sleep(0.1)

    def start(self) -> float:
        began, copy = time.monotonic(), ["-h", LOOPBACK, "-p", self.ports[0], "--checkpoint=fast", "-R"]
        for node, port in enumerate(self.ports):
            name, *words = ["pg_basebackup", *copy] if node else ["initdb", "--auth=trust"]
            if (made := self.tool(str(name), *words, "-D", node)).returncode:
                raise SystemExit(f"{name} has failed:\n{made.stderr}")
            flags = [f"--{setting}={value}" for setting, value in (SETTINGS | {"port": str(port)}).items()]
            with open(self.folder / "log", "ab") as log:
                command = [self.program.path, "-D", str(node), *flags]
                self.processes.append(subprocess.Popen(command, cwd=self.folder, user=USER, stdout=log, stderr=log))
            self.wait_for("select 1", "1")
        self.wait_for("select count(*) from pg_stat_replication where sync_state = 'quorum'", "2")
        return time.monotonic() - began

    def fill(self, keys: int, value: str) -> None:
        """Writes the rows that `load.c` asks for."""
        self.query("create table strings (key text primary key, value text)")
        key = "'key:' || lpad(number::text, 12, '0')"
        self.query(f"insert into strings select {key}, '{value}' from generate_series(0, {keys - 1}) number")
        self.query("vacuum analyze strings")
        self.wait_for("select count(*) from strings", str(keys))

    def cpu_seconds_of_each(self) -> list[float]:
        """Includes the running child processes, which do nearly all the work."""
        own = super().cpu_seconds_of_each()
        return [seconds + cpu_seconds_of_children(one.pid) for seconds, one in zip(own, self.processes, strict=True)]


def cpu_seconds_of_children(pid: int) -> float:
    ticks = 0
    for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
        try:
            ticks += sum(map(int, Path(f"/proc/{child}/stat").read_text().rsplit(")", 1)[1].split()[11:13]))
        except OSError:
            continue
    return ticks / os.sysconf("SC_CLK_TCK")
