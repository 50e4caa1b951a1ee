"""Three live nodes, and what else the tests of this folder share. Importing it makes `support` importable."""

import json
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))
from support.cluster import Cluster, temporary_machine

ROOT = Path(__file__).resolve().parents[3]
DEPLOY = ROOT / "src/deploy"
PATIENCE_S = 60


def run(*words: object, given: str = "") -> str:
    done = subprocess.run(list(map(str, words)), input=given, capture_output=True, text=True, timeout=PATIENCE_S)
    assert done.returncode == 0, f"{words}:\n{done.stdout}{done.stderr}"
    return done.stdout + done.stderr


def get(port: int, path: str) -> str:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://127.0.0.1:{port}{path}", timeout=PATIENCE_S) as answer:
        return str(answer.read().decode())


def wait(what: str, holds: Callable[[], object]) -> None:
    until = time.monotonic() + PATIENCE_S
    while time.monotonic() < until:
        with suppress(OSError):
            if holds():
                return
        time.sleep(0.05)
    raise AssertionError(f"never true: {what}")


@dataclass
class Node:
    program: str
    port: int
    http: int
    process: subprocess.Popen[bytes]

    def ask(self, *commands: str) -> str:
        return run(self.program, "cli", "-p", self.port, given="\n".join(commands) + "\n")

    def is_settled(self) -> bool:
        status = json.loads(get(self.http, "/status.json"))
        return bool(status["majority"]["voters"] == 3 and status["leader"] and status["ready"])


@contextmanager
def cluster(program: str, *flags: str) -> Iterator[list[Node]]:
    with temporary_machine() as machine:
        members = Cluster(machine, program, "--suspect-timeout=2000", *flags)
        http_ports = {node: machine.port() for node in members.nodes}
        for node, http in http_ports.items():
            node.flags += ["--http", http]
        members.start()
        nodes = [Node(program, node.port, http, node.process) for node, http in http_ports.items()]
        wait("the cluster forms", lambda: all(node.is_settled() for node in nodes))
        yield nodes
