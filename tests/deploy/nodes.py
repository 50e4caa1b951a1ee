"""Three live nodes, and what else the tests of this folder share."""

import json
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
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


def reserve_port(stack: ExitStack) -> int:
    """While the socket is bound, Linux picks its port for nobody else, but lets a server listen on it."""
    holder = stack.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    return int(holder.getsockname()[1])


def start(stack: ExitStack, *words: object) -> subprocess.Popen[bytes]:
    process = stack.enter_context(subprocess.Popen(list(map(str, words)), stdout=subprocess.DEVNULL))
    stack.callback(process.kill)
    return process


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
def cluster(program: str, place: Path, *flags: str) -> Iterator[list[Node]]:
    with ExitStack() as stack:
        ports = [reserve_port(stack) for _ in range(3)]
        peers = ",".join(f"localhost:{port}" for port in ports)
        nodes = []
        for port in ports:
            http = reserve_port(stack)
            own = [port, "--peers", peers, "--http", http, "--data", place / str(port), "--log=error"]
            nodes.append(Node(program, port, http, start(stack, program, *own, "--suspect-timeout=2000", *flags)))
        wait("the cluster forms", lambda: all(node.is_settled() for node in nodes))
        yield nodes
