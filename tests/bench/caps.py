"""Nodes under a cap on their memory, and the faults that they are put through."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import time
from pathlib import Path

from footprint import MIB, counted
from servers import Program, Server, Settings

CATCH_UP_SECONDS = 600


class CappedServer(Server):
    """With a `cgroup` the kernel enforces the cap, and otherwise the nodes get max-process-memory."""

    def __init__(self, path: str, cap: int, cgroup: Path | None, settings: Settings) -> None:
        super().__init__(Program("quorate", "quorate", path), settings)
        self.cap, self.peaks = cap, [0] * settings.nodes
        self.variables: dict[str, str] = {}
        self.large_size = min(cap // 64, 64 * MIB)
        self.groups = [cgroup / f"quorate-{port}" for port in self.ports] if cgroup else []
        for group in self.groups:
            group.mkdir()
            is_v2 = (group / "memory.max").exists()
            (group / ("memory.max" if is_v2 else "memory.limit_in_bytes")).write_text(str(cap))

    def __exit__(self, *_: object) -> None:
        super().__exit__()
        for group in self.groups:
            group.rmdir()

    def arguments(self, node: int) -> list[object]:
        limit = [] if self.groups else ["--max-process-memory", self.cap]
        return [*super().arguments(node), "--keep-history", 0, *limit]

    def spawn(self, node: int) -> subprocess.Popen[bytes]:
        (self.folder / str(node)).mkdir(exist_ok=True)
        command = [self.program.path, *map(str, self.arguments(node))]
        if self.groups:
            command = ["sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', str(self.groups[node]), *command]
        variables = os.environ | self.variables
        with open(self.folder / "log", "ab") as log:
            return subprocess.Popen(command, cwd=self.folder / str(node), env=variables, stdout=log, stderr=log)

    def check(self) -> None:
        for node, process in enumerate(self.processes):
            if process.poll() is not None:
                raise SystemExit(f"node {node} has ended:\n{(self.folder / 'log').read_text()[-3000:]}")
            peak = int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())[0]) << 10
            self.peaks[node] = max(self.peaks[node], peak)
            if peak > self.cap:
                raise SystemExit(f"node {node} has used {peak // MIB} MiB")

    def figures(self) -> str:
        self.check()
        return f"{counted(self) // MIB} | " + ", ".join(str(peak // MIB) for peak in self.peaks)


def wait_until_complete(server: CappedServer) -> None:
    deadline = time.monotonic() + CATCH_UP_SECONDS
    commands = [[server.program.path, "can-stop", str(port)] for port in server.ports]
    for command in commands:
        while (verdict := subprocess.run(command, capture_output=True, text=True)).returncode:
            server.check()
            if time.monotonic() > deadline:
                raise SystemExit(f"a node has not caught up: {verdict.stdout}{verdict.stderr}")
            time.sleep(1)


def restart(server: CappedServer, nodes: list[int], wipes: bool = False) -> None:
    server.check()
    for node in nodes:
        server.processes[node].kill()
        server.processes[node].wait()
    for node in nodes:
        if wipes:
            shutil.rmtree(server.folder / str(node))
        server.processes[node] = server.spawn(node)
