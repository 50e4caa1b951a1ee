"""The applications: each is a client's setup, such as an example in docs/develop, and a program that imports it.

A program prints `acknowledged N` for each number that it has appended to the list $KEY or added as a job, `done N` for
each job that has run, and `received TEXT` for each event or message, if it subscribes to any.

go-redis and the libraries for Java, .NET, PHP and Ruby run only with --all or --only. The latter are not installed
here, but found through CLASSPATH, STACKEXCHANGE_REDIS (a folder with its assemblies and those that it needs),
PHP_AUTOLOAD (the path of an `autoload.php`) and Ruby's load path.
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
from collections.abc import Callable, Sequence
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
NODE_PORTS, SENTINEL_PORTS, PROXY_PORT, COMMON_PORT = (9000, 9001, 9002), (26379, 26380, 26381), 6379, 7000
SHARED_PORTS = (6380, 6381, 6382)
GLIDE = f"""from glide_sync import GlideClient, GlideClientConfiguration, NodeAddress
client = GlideClient.create(GlideClientConfiguration([NodeAddress("127.0.0.1", {PROXY_PORT})]))
"""
# Like a Service of Kubernetes, this load balancer knows nothing about roles.
BALANCER = f"""listen quorate
    bind 127.0.0.1:{PROXY_PORT}
    mode tcp
    timeout connect 300ms
    timeout client 1h
    timeout server 1h
    option redispatch 1
    default-server check inter 300ms rise 1 fall 2
"""
CELERY_FLAGS = "--without-mingle --without-gossip --without-heartbeat"
Command = Sequence[str | Path]


@dataclass(frozen=True)
class Application:
    name: str
    # The heading of its example; empty if it has `code` or `build`.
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
    # Its setup by language, in place of an example.
    code: dict[str, str] = field(default_factory=dict)
    # The heading of a Python example whose classes its own example uses.
    builds_on: str = ""
    # For a program that `prepare` does not know: fills a folder, and returns the commands to run in it.
    build: Callable[[Path], list[Command]] | None = None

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
    if program == "dotnet":
        return "STACKEXCHANGE_REDIS" in os.environ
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


def glide_on_shared_ports(name: str, ports: Sequence[int]) -> Application:
    """GLIDE's standalone client, behind a load balancer that prefers the first of these ports."""
    servers = (f"    server node{at} 127.0.0.1:{port}{' backup' * (at > 0)}\n" for at, port in enumerate(ports))
    code = dict(python=GLIDE, haproxy=BALANCER + "".join(servers))
    return Application(name, "", "writer_glide.py", "haproxy", is_proxied=True, survives=("kill",), code=code)


APPLICATIONS = [
    Application("redis-py", "redis-py", "writer.py", "python3"),
    Application("ioredis", "ioredis", "writer.mjs", "node"),
    Application("node-redis", "node-redis", "writer.mjs", "node"),
    Application("go-redis", "go-redis", "writer.go", "go"),
    Application("BullMQ", "BullMQ", "jobs.mjs", "node", is_queue=True),
    Application("Celery", "Celery", "jobs.py", "python3", is_queue=True, pops=1),
    Application("Sidekiq", "Sidekiq", "jobs.rb", "sidekiq", is_queue=True, pops=1),
    *in_java_and_php(""),
    Application("StackExchange.Redis", "StackExchange.Redis", "Writer.cs", "dotnet", library="StackExchange.Redis"),
    # The first begins at the node that is killed. The second begins at a follower, whose own port it would refuse.
    glide_on_shared_ports("GLIDE", SHARED_PORTS),
    glide_on_shared_ports("GLIDE-follower", SHARED_PORTS[::-1]),
    Application("TLS", "Passwords and TLS", "writer.py", "python3", builds_on="redis-py"),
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
        ports |= dict(zip(SHARED_PORTS, (cluster.shared_ports[node] for node in cluster.nodes)))
        ports |= {PROXY_PORT: cluster.machine.port(), COMMON_PORT: cluster.common_port}
        addresses = " ".join(cluster.ips[node] for node in cluster.nodes)
        return Place(ports, dict(ADDRESSES=addresses), authority=cluster.authority)

    def with_own_ports(self, text: str) -> str:
        return re.sub(r"\b\d{4,5}\b", lambda found: str(self.ports.get(int(found[0]), found[0])), text)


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
    section = place.with_own_ports(section)
    return dict(re.findall(r"^```(\w+)\n(.*?)^```", section, flags=re.M | re.S))


def prepare(application: Application, place: Place, home: Path) -> list[Command]:
    """Creates a folder with the application's files, and returns the commands that run it there."""
    home.mkdir()
    if application.build:
        return application.build(home)
    if place.authority:
        shutil.copy(place.authority, home)
    code = {language: place.with_own_ports(text) for language, text in application.code.items()}
    code = code or examples(application.heading, place)
    if application.builds_on:
        code["python"] = examples(application.builds_on, place)["python"].partition("sentinels = ")[0] + code["python"]
    commands = prepare_program(application, code, home)
    if application.is_proxied:
        (home / "haproxy.cfg").write_text(code.get("haproxy") or examples("HAProxy", place)["haproxy"])
        commands.insert(0, ["haproxy", "-db", "-f", "haproxy.cfg"])
    return commands


def prepare_program(application: Application, code: dict[str, str], home: Path) -> list[Command]:
    program = HERE / application.program
    if program.suffix == ".mjs":
        packages.for_node(home, program)
        names = "connection, queue" if application.is_queue else "client"
        (home / "example.mjs").write_text(f"{code['js']}export {{ {names} }};\n")
        return [["node", program.name]]
    shutil.copy(program, home)
    if program.suffix == ".go":
        (home / "example.go").write_text(f"package main\n\n{code['go']}")
        return [[packages.build_go(home)]]
    if program.suffix == ".java":
        return prepare_java(application, code["java"], home)
    if program.suffix == ".cs":
        return prepare_dotnet(code["csharp"], home)
    if program.suffix == ".php":
        (home / "example.php").write_text(f"<?php\n{code['php']}")
        return [["php", program.name]]
    if program.name == "writer.rb":
        (home / "example.rb").write_text(f"{code['ruby']}CLIENT = client\n")
        return [["ruby", program.name]]
    if program.suffix == ".rb":
        (home / "example.rb").write_text(code["ruby"])
        return [["sidekiq", "--require", f"./{program.name}", "--concurrency", "1"], ["ruby", program.name]]
    (home / "example.py").write_text(code["python"])
    commands: list[Command] = [[packages.python(), program.name]]
    if application.is_queue:
        worker = ["-m", "celery", "-A", program.stem, "worker", "--concurrency", "1"]
        commands.insert(0, [packages.python(), *worker, *code.get("flags", CELERY_FLAGS).split()])
    return commands


def prepare_java(application: Application, example: str, home: Path) -> list[Command]:
    imports, _, statements = example.partition("\n\n")
    method = f"{statements}return (key, value) -> {application.appends};"
    head = "static java.util.function.BiConsumer<String, String> connect()"
    (home / "Example.java").write_text(f"{imports}\nclass Example {{ {head} {{\n{method}\n}} }}\n")
    packages.install("javac", home / "Example.java", home / "Writer.java")
    return [["java", "-XX:TieredStopAtLevel=1", "-cp", f"{os.environ.get('CLASSPATH', '')}:.", "Writer"]]


def prepare_dotnet(example: str, home: Path) -> list[Command]:
    (home / "Example.cs").write_text(f"{example}Writer.Run(db);\n")
    project = shutil.copy(HERE / "Writer.csproj", home)
    build = ["dotnet", "build", project, "--source", home, "--output", home / "out", "--disable-build-servers"]
    packages.install("env", "DOTNET_CLI_TELEMETRY_OPTOUT=1", *build)
    return [["dotnet", "out/Writer.dll"]]


class Running:
    """A running application and its output. Its processes end when the stack exits."""

    def __init__(self, machine: Machine, application: Application) -> None:
        self.machine, self.application = machine, application
        self.log_file = machine.folder / f"{application.name}.errors"
        self.processes: list[subprocess.Popen[bytes]] = []
        self.acknowledged: list[int] = []
        self.done: list[int] = []
        self.received: list[bytes] = []
        self.steps: list[float] = []
        machine.stack.callback(self.end)

    @staticmethod
    def at(machine: Machine, application: Application, place: Place) -> Running:
        """Prepares an application, and starts it."""
        running, home = Running(machine, application), machine.folder / application.name
        running.start(prepare(application, place, home), home, place)
        return running

    def start(self, commands: list[Command], home: Path, place: Place) -> None:
        variables = os.environ | place.variables | dict(KEY=place.prefix + self.application.name)
        for command in commands:
            with open(self.log_file, "ab") as log:
                process = subprocess.Popen(
                    command, cwd=home, env=variables, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log,
                    process_group=0,
                )
            self.processes.append(process)
            threading.Thread(target=self.listen, args=(process,), daemon=True).start()

    def end(self) -> None:
        while self.processes:
            end_group(self.processes.pop())

    def listen(self, process: subprocess.Popen[bytes]) -> None:
        step = b"done" if self.application.is_queue else b"acknowledged"
        for line in process.stdout or []:
            if found := re.fullmatch(rb"(acknowledged|done) (\d+)\n", line):
                (self.done if found[1] == b"done" else self.acknowledged).append(int(found[2]))
                if found[1] == step:
                    self.steps.append(time.monotonic())
            elif line.startswith(b"received "):
                self.received.append(line)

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
        return f"{self.application.name}:\n{self.log_file.read_text(errors='replace')[-3000:]}"


def end_group(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
