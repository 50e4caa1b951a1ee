"""The applications: each is an example in docs/develop, and a program of this folder that imports it.

A program prints `acknowledged N` for each number that it has written or added as a job, and `done N` for each job
that has run.

go-redis and the libraries for Java, PHP and Ruby run only with --all or --only. The latter are not installed here, but
found through CLASSPATH, PHP_AUTOLOAD (the path of an `autoload.php`) and Ruby's load path.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import signal
import subprocess
import threading
import time
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import packages
from faults import FAULTS, FailingCluster
from support.cluster import Machine
from support.skip import installed, skip

HERE = Path(__file__).resolve().parent
PAGES = [
    packages.ROOT / "docs" / "develop" / name for name in ("connecting.md", "sentinel-clients.md", "cluster-clients.md")
]
# The ports that the examples use: those of `quorate demo`, of the proxy, and of the name with three addresses.
NODE_PORTS, SENTINEL_PORTS, PROXY_PORT, SHARED_PORT = (9000, 9001, 9002), (26379, 26380, 26381), 6379, 7000


@dataclass(frozen=True)
class Application:
    name: str
    # The heading of its example.
    heading: str
    program: str
    needs: str
    is_queue: bool = False
    # How many jobs its worker takes at a time by BRPOP. If the connection breaks then, they are gone.
    pops: int = 0
    is_proxied: bool = False
    survives: tuple[str, ...] = tuple(FAULTS)
    # A class or file of a library that the application needs, and that is not installed here.
    library: str = ""
    # In Java, the expression that appends `value` to the list `key`.
    appends: str = ""

    def runs_by_default(self) -> bool:
        return self.needs != "go" and not self.library

    def is_installed(self) -> bool:
        """Whether the application can run. If not, this reports a skip."""
        if not installed(self.needs):
            return False
        if self.library and not has_library(self.needs, self.library):
            skip(f"{self.library} is not installed")
            return False
        return True


def add_choice(parser: argparse.ArgumentParser, applications: list[Application]) -> None:
    choice = parser.add_mutually_exclusive_group()
    extras = ", ".join(one.name for one in applications if not one.runs_by_default())
    choice.add_argument("--all", action="store_true", help=f"also {extras}")
    choice.add_argument("--only", nargs="+", choices=[one.name for one in applications], metavar="APPLICATION")


def choose(options: argparse.Namespace, applications: list[Application]) -> list[Application]:
    """The applications that the options ask for, and that are installed."""
    names = options.only or [one.name for one in applications if options.all or one.runs_by_default()]
    return [one for one in applications if one.name in names and one.is_installed()]


def has_library(program: str, library: str) -> bool:
    check = {
        "javac": ["javap", library],
        "php": ["php", "-r", f"require getenv('PHP_AUTOLOAD'); exit((int) !class_exists('{library}'));"],
        "ruby": ["ruby", "-r", library, "-e", ""],
    }
    return subprocess.run(check[program], capture_output=True).returncode == 0


def in_java_and_php(suffix: str) -> list[Application]:
    """Those that have an example for each mode. `suffix` follows their name in the heading."""
    java = [
        ("Jedis", "redis.clients.jedis.Jedis", "client.rpush(key, value)"),
        ("Lettuce", "io.lettuce.core.RedisClient", "commands.rpush(key, value)"),
        ("Redisson", "org.redisson.Redisson", "client.getList(key).add(value)"),
    ]
    return [
        *(Application(name, name + suffix, "Writer.java", "javac", library=it, appends=how) for name, it, how in java),
        Application("Predis", f"Predis{suffix}", "writer.php", "php", library="Predis\\Client"),
    ]


APPLICATIONS = [
    Application("redis-py", "redis-py", "writer.py", "python3"),
    Application("ioredis", "ioredis", "writer.mjs", "node"),
    Application("node-redis", "node-redis", "writer.mjs", "node"),
    Application("go-redis", "go-redis", "writer.go", "go"),
    Application("BullMQ", "BullMQ", "jobs.mjs", "node", is_queue=True),
    Application("Celery", "Celery", "jobs.py", "python3", is_queue=True, pops=1),
    Application("Sidekiq", "Sidekiq", "jobs.rb", "sidekiq", is_queue=True, pops=1),
    *in_java_and_php(""),
    Application("TLS", "Passwords and TLS", "writer.py", "python3"),
    Application("HAProxy", "HAProxy", "writer.py", "haproxy", is_proxied=True),
    Application("Celery-proxy", "Celery behind HAProxy", "jobs.py", "haproxy", is_queue=True, pops=1, is_proxied=True),
    Application("DNS", "One name with three addresses", "writer.py", "python3", survives=("kill",)),
]


@dataclass(frozen=True)
class Place:
    """Where an application finds its cluster."""

    # The replacement for each port in the examples, and for the `localhost` before it.
    ports: dict[int, int]
    variables: dict[str, str]
    hosts: dict[int, str] = field(default_factory=dict)
    authority: Path | None = None
    # The prefix of the application's keys.
    prefix: str = ""

    @staticmethod
    def of(cluster: FailingCluster) -> Place:
        ports = dict(zip(NODE_PORTS, (node.port for node in cluster.nodes)))
        ports |= dict(zip(SENTINEL_PORTS, (cluster.sentinel_ports[node] for node in cluster.nodes)))
        ports |= {PROXY_PORT: cluster.machine.port(), SHARED_PORT: cluster.shared_port}
        addresses = " ".join(cluster.ips[node] for node in cluster.nodes)
        return Place(ports, dict(ADDRESSES=addresses), authority=cluster.authority)


def section_below(heading: str) -> str:
    """The text from a heading to the next one. The heading must occur exactly once in PAGES."""
    found = [rest for page in PAGES for rest in re.split(rf"^##+ {heading}\n", page.read_text(), flags=re.M)[1:]]
    if len(found) != 1:
        raise LookupError(f"the manual has {len(found)} sections named {heading!r}, expected one")
    return re.split(r"^##+ ", found[0], flags=re.M)[0]


def examples(heading: str, place: Place) -> dict[str, str]:
    """The code below a heading by its language, with other addresses."""
    section = section_below(heading)
    for port, host in place.hosts.items():
        section = re.sub(rf"localhost(?=\W+{port}\b)", host, section)
    section = section.replace("{jobs}", f"{{{place.prefix}jobs}}")
    section = re.sub(r"\b\d{4,5}\b", lambda found: str(place.ports.get(int(found[0]), found[0])), section)
    return dict(re.findall(r"^```(\w+)\n(.*?)^```", section, flags=re.M | re.S))


class Running:
    """A running application and its output. Its processes end when the stack exits."""

    def __init__(self, machine: Machine, application: Application, place: Place) -> None:
        self.stack, self.application, self.home = machine.stack, application, machine.folder / application.name
        self.acknowledged: list[int] = []
        self.done: list[int] = []
        self.steps: list[float] = []
        self.home.mkdir()
        code = examples(application.heading, place)
        self.variables = place.variables | dict(KEY=place.prefix + application.name)
        if place.authority:
            shutil.copy(place.authority, self.home)
        if application.is_proxied:
            (self.home / "haproxy.cfg").write_text(examples("HAProxy", place)["haproxy"])
            self.start("haproxy", "-db", "-f", "haproxy.cfg")
        self.start_program(code)

    def start_program(self, code: dict[str, str]) -> None:
        program = HERE / self.application.program
        if program.suffix == ".mjs":
            packages.for_node(self.home, program)
            names = "connection, queue" if self.application.is_queue else "client"
            (self.home / "example.mjs").write_text(f"{code['js']}export {{ {names} }};\n")
            return self.start("node", program.name)
        shutil.copy(program, self.home)
        if program.suffix == ".go":
            (self.home / "example.go").write_text(f"package main\n\n{code['go']}")
            return self.start(packages.build_go(self.home))
        if program.suffix == ".java":
            return self.start_java(code["java"])
        if program.suffix == ".php":
            (self.home / "example.php").write_text(f"<?php\n{code['php']}")
            return self.start("php", program.name)
        if program.name == "writer.rb":
            (self.home / "example.rb").write_text(f"{code['ruby']}CLIENT = client\n")
            return self.start("ruby", program.name)
        if program.suffix == ".rb":
            (self.home / "example.rb").write_text(code["ruby"])
            self.start("sidekiq", "--require", f"./{program.name}", "--concurrency", "1")
            return self.start("ruby", program.name)
        (self.home / "example.py").write_text(code["python"])
        if self.application.is_queue:
            # A worker that may hold only one job takes no more once it has failed to acknowledge one.
            flags = ["--concurrency", "1", "--prefetch-multiplier", "2"]
            flags += ["--without-mingle", "--without-gossip", "--without-heartbeat"]
            self.start(packages.python(), "-m", "celery", "-A", program.stem, "worker", *flags)
        return self.start(packages.python(), program.name)

    def start_java(self, example: str) -> None:
        imports, _, statements = example.partition("\n\n")
        method = f"{statements}return (key, value) -> {self.application.appends};"
        head = "static java.util.function.BiConsumer<String, String> connect()"
        (self.home / "Example.java").write_text(f"{imports}\nclass Example {{ {head} {{\n{method}\n}} }}\n")
        packages.install("javac", self.home / "Example.java", self.home / "Writer.java")
        self.start("java", "-XX:TieredStopAtLevel=1", "-cp", f"{os.environ.get('CLASSPATH', '')}:.", "Writer")

    def start(self, *command: str | Path) -> None:
        with open(self.home / "log", "ab") as log:
            process = subprocess.Popen(
                command, cwd=self.home, env=os.environ | self.variables, stdout=subprocess.PIPE, stderr=log,
                start_new_session=True,
            )
        self.stack.callback(end_group, process)
        threading.Thread(target=self.listen, args=(process,), daemon=True).start()

    def listen(self, process: subprocess.Popen[bytes]) -> None:
        step = b"done" if self.application.is_queue else b"acknowledged"
        for line in process.stdout or []:
            if found := re.fullmatch(rb"(acknowledged|done) (\d+)\n", line):
                (self.done if found[1] == b"done" else self.acknowledged).append(int(found[2]))
                if found[1] == step:
                    self.steps.append(time.monotonic())

    def steps_since(self, moment: float) -> int:
        return sum(at > moment for at in self.steps)

    def longest_pause(self, moment: float) -> float:
        times = [moment, *(at for at in self.steps if at > moment)]
        return max(later - earlier for earlier, later in zip(times, times[1:]))

    def summary(self) -> str:
        text = f"{len(self.acknowledged)} acknowledged"
        not_done = sorted(set(self.acknowledged) - set(self.done))
        return f"{text}, {len(not_done)} not done, first {not_done[:8]}" if self.application.is_queue else text

    def log(self) -> str:
        return f"{self.application.name}:\n{(self.home / 'log').read_text()[-3000:]}"


def end_group(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
