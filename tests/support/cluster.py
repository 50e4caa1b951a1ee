"""Starts quorate nodes and other servers on loopback, and ends them with the test.

    with temporary_machine() as machine:
        cluster = Cluster(machine, program, "--read-lease", "500ms")
        cluster.start()
        ask(cluster.leader().port, "PING")
"""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from .resp import ask

TIMEOUT_SECONDS = 60
# Set when the script is to end. Every thread notices that when it next sleeps.
INTERRUPTED = threading.Event()


class Failed(Exception):
    """Raised if a check fails, or if a condition does not come true in time."""


def sleep(seconds: float) -> None:
    if INTERRUPTED.wait(seconds):
        raise Failed("interrupted")


def until(holds: Callable[[], object], what: str, seconds: float = TIMEOUT_SECONDS) -> None:
    end = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > end:
            raise Failed(f"not within {seconds} s: {what}")
        sleep(0.1)


def run(*command: object) -> str:
    """Runs a command that must succeed, and returns its output."""
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, timeout=2 * TIMEOUT_SECONDS)
    if done.returncode:
        raise Failed(f"`{' '.join(words)}` ended with code {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


class Machine:
    """The ports, processes and folder of a test. Ports and processes are released when the stack exits."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self.stack, self.folder = stack, folder

    def port(self) -> int:
        """Reserves a port. While the socket is bound, Linux gives its port to nobody else, but a server can listen."""
        held = self.stack.enter_context(socket.socket())
        held.bind(("127.0.0.1", 0))
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        return int(held.getsockname()[1])

    def start(self, port: int, *command: object) -> subprocess.Popen[bytes]:
        """Starts a server. Its working directory and its log are named after its port."""
        home = self.folder / str(port)
        home.mkdir(exist_ok=True)
        with open(self.log(port), "ab") as log:
            process = subprocess.Popen([str(word) for word in command], cwd=home, stdout=log, stderr=log)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def log(self, port: int) -> Path:
        return self.folder / f"{port}.log"

    def log_tails(self, count: int = 20) -> str:
        """The last lines of each server's log."""
        logs = {log.stem: log.read_text(errors="replace").splitlines() for log in sorted(self.folder.glob("*.log"))}
        return "\n".join(f"  {name}: {line}" for name, lines in logs.items() for line in lines[-count:])


@contextmanager
def temporary_machine() -> Iterator[Machine]:
    """A machine in a temporary folder. If the test raises an exception, the servers' logs are printed."""
    with tempfile.TemporaryDirectory(prefix="quorate-test-") as folder, ExitStack() as stack:
        machine = Machine(stack, Path(folder))
        try:
            yield machine
        except Exception:
            print(machine.log_tails(), file=sys.stderr)
            raise


class Node:
    """A member of a cluster. Its port and data outlast its process."""

    process: subprocess.Popen[bytes]

    def __init__(self, machine: Machine, program: str, *flags: object) -> None:
        self.machine, self.program, self.flags = machine, os.path.abspath(program), list(flags)
        self.port = machine.port()
        # The address at which the other members reach this node.
        self.name = f"localhost:{self.port}"

    def start(self) -> None:
        self.process = self.machine.start(self.port, self.program, self.port, *self.flags)

    def stop(self) -> None:
        """Sends SIGTERM, and waits for a clean exit."""
        self.process.terminate()
        if code := self.process.wait(TIMEOUT_SECONDS):
            raise Failed(f"{self.name} ended with code {code} after SIGTERM")

    def info(self, field: str) -> str:
        """The value of a field of INFO; empty if the node does not answer."""
        fields = dict(line.split(":", 1) for line in ask(self.port, "INFO").splitlines() if ":" in line)
        return fields.get(field, "")

    def leads(self) -> bool:
        return self.info("leader") == self.info("node") != ""

    def serves(self) -> bool:
        if self.process.poll() is not None:
            raise Failed(f"{self.name} has ended with code {self.process.returncode}")
        return ask(self.port, "GET", "ready").startswith("$")


class Cluster:
    """Three nodes. Until `start`, a test can change the name and the flags of each."""

    def __init__(self, machine: Machine, program: str, *flags: object) -> None:
        self.machine = machine
        self.nodes = [Node(machine, program, *flags) for _ in range(3)]

    @property
    def ports(self) -> list[int]:
        return [node.port for node in self.nodes]

    def add_secret(self) -> Path:
        """Gives the nodes a secret, which enables TLS. Returns the file with the certificate of their CA."""
        program, folder = self.nodes[0].program, self.machine.folder
        secret, authority = folder / "secret", folder / "ca.pem"
        secret.touch(0o600)
        secret.write_text(run(program, "secret"))
        authority.write_text(run(program, "ca", "--secret-file", secret))
        for node in self.nodes:
            node.flags += ["--secret-file", secret]
        return authority

    def introduce(self) -> None:
        """Gives each node its own name and those of its peers."""
        peers = ",".join(node.name for node in self.nodes)
        for node in self.nodes:
            node.flags += ["--peers", peers, "--advertise", node.name]

    def start(self) -> None:
        self.introduce()
        for node in self.nodes:
            node.start()
        self.wait_until_serving()

    def wait_until_serving(self) -> None:
        voters = str(len(self.nodes))
        until(lambda: all(node.serves() and node.info("voters") == voters for node in self.nodes), "all nodes serve")

    def leader(self) -> Node:
        until(lambda: any(node.leads() for node in self.nodes), "a node leads")
        return max(self.nodes, key=Node.leads)
