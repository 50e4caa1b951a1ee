"""The deployment of the production page, how commands run on it, and what must hold after a procedure."""

import json
import os
import re
import time
import tomllib
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from random import Random

from clients import Clients
from guides import Command, Section, parse, section
from hosts import ADDRESSES, Host, await_serving, leader
from interrupt import Interrupter
from record import Record
from services import BullMQ, start_minio
from support.cluster import TIMEOUT_SECONDS, Failed, Machine, sleep, until

# These commands only look, or wait for a node to notice something. They are repeated until they print what is shown.
OBSERVES = re.compile(r"quorate (status|top|can-stop|cli|(members|shards)$)|curl |journalctl ")
ERROR = re.compile("^quorate: |TLS only|CROSSSLOT")
QUESTION = "another event: "
ARCHIVE = "s3://bucket/main"
COPY_ANEW = "two-regions.md#copy-the-source-anew"
SET_UP = [
    f"production-cluster.md#{name}"
    for name in (
        "start-the-nodes",
        "create-a-user-for-the-application",
        "back-up-each-night",
        "start-the-standby",
        "connect-the-application",
        "check-the-deployment",
    )
]


class Deployment:
    def __init__(self, machine: Machine, program: str, tools: Path, interrupter: Interrupter) -> None:
        self.machine, self.tools, self.interrupter = machine, tools, interrupter
        self.hosts = {name: Host(machine, name, program, tools / "slow_disk.so") for name in ADDRESSES}
        self.db1, self.db2, self.db3, self.db4 = self.named("db1,db2,db3,db4")
        # The members of the open cluster's first shard, of its other shard, and of the standby.
        self.near, self.far = self.named("db1,db2,db3"), self.named("far1,far2,far3")
        self.second_shard: list[Host] = []
        # What the procedures have measured, for the report.
        self.notes: list[str] = []

        nodes, user, nightly, standby, application, check = sections = [section(name) for name in SET_UP]
        (self.db1.home / "quorate.toml").write_text(nodes.file("toml"))
        login = nodes.file("ini")
        (self.db1.home / "s3.env").write_text(login + start_minio(machine, login))
        for part in (nodes, user, nightly, standby):
            self.run(part)
        self.clients = Clients(machine, application.file("js"), self.db1.home)
        self.run(check)
        check_taken(sections)
        self.clients.start(self.near + self.far)
        self.record = Record(BullMQ(machine, self.db1.home), Random(interrupter.random.random()))
        machine.stack.callback(self.record.stop)
        self.record.renew(self.near)
        self.record.start()

    def named(self, names: str) -> list[Host]:
        return [self.hosts[name] for name in names.split(",")]

    def swap_regions(self) -> None:
        self.near, self.far = self.far, self.near

    @property
    def archive(self) -> str:
        return str(tomllib.loads((self.near[0].etc / "quorate.toml").read_text())["archive"])

    def machines_of(self, command: Command) -> list[Host]:
        if command.prompt == "$":
            first = re.search(r"\b(db|far)\d(?=:)", command.text)
            return [self.hosts[first[0]] if first else self.db1]
        groups = {"all": self.near + self.second_shard, "far": self.far}
        return [host for name in command.prompt.split(",") for host in groups.get(name) or self.named(name)]

    def run(self, what: Section | Command | Iterable[Command] | str, words: dict[str, str] | None = None) -> str:
        """Runs commands, with these words replaced, and returns the last output. A string is a console block."""
        if isinstance(what, Section):
            what = what.take_all()
        commands = parse(what) if isinstance(what, str) else [what] if isinstance(what, Command) else what
        output = ""
        for command in (command.replace(words or {}) for command in commands):
            for host in self.machines_of(command):
                output = self.run_at(host, command)
        return output

    def run_at(self, host: Host, command: Command, holds: Callable[[str], object] = lambda _: True) -> str:
        """The command must print what is shown. It must also succeed, unless that is an error or a status."""
        end = time.monotonic() + TIMEOUT_SECONDS
        is_error = any(ERROR.search(line) for line in command.shown)
        may_fail = is_error or (command.shown and re.match("quorate status|curl", command.text))
        while True:
            code, output = attempt(host, command.text)
            if (code == 0 or may_fail) and command.is_shown_by(output) and holds(output):
                return output
            if not (command.shown and OBSERVES.search(command.text)) or time.monotonic() > end:
                shown = "".join(f"\n  shown: {line}" for line in command.shown)
                raise Failed(f"{host.name}# {command.text}{shown}\n  exit code {code}:\n{output[-3000:]}")
            sleep(0.3)

    def restart_in_turn(self, hosts: list[Host]) -> None:
        for host in hosts:
            host.run("quorate can-stop --wait 60 && systemctl restart quorate")
            await_serving(hosts)

    def configure(self, hosts: list[Host], settings: str) -> None:
        for host in hosts:
            host.configure(settings)
        self.restart_in_turn(hosts)

    def accept_loss(self, host: Host, complete_until: float, ended_at: float) -> None:
        """Gives up the writes between these times that this node lacks. It must have all others."""
        self.clients.give_up(max(complete_until, self.record.safe_until), ended_at)
        self.record.accept_loss(host, complete_until)

    def follow_links(self, guide: Section) -> None:
        """Gives the standby a new copy, and begins a new archive, if this section says so."""
        if COPY_ANEW in guide.text:
            await_serving(self.near)
            self.run(section(COPY_ANEW))
        if "begin a new archive" in guide.text:
            self.configure(self.near, f'archive = "{ARCHIVE}-{time.time_ns()}"')

    def await_archive(self) -> None:
        """Waits until the leader has archived all writes so far. Reading the archive each time would take too long."""
        goal = time.time()

        def is_complete() -> bool:
            asked = time.time()
            lag_ms = leader(self.near).status().get("history", {}).get("archive_lag_ms")
            return lag_ms is not None and asked - lag_ms / 1000 > goal

        until(is_complete, "the archive has all writes")

    def await_clean_status(self) -> None:
        hosts = self.near + self.second_shard + self.far
        try:
            until(lambda: not any(host.problems() for host in hosts) or sleep(0.3), "the status is clean")
        except Failed as error:
            raise Failed(f"{error}: { {host.name: host.problems() for host in hosts if host.problems()} }") from None
        for host in hosts:
            # The tools of each machine must be able to log in with its own files.
            if problems := json.loads(host.run("quorate status --json 2>&1"))["problems"]:
                raise Failed(f"{host.name} has problems: {problems}")

    def check(self) -> None:
        """The status is clean, the applications work, and the cluster, standby and archive have their writes."""
        await_serving(self.near)
        self.clients.await_writes()
        self.record.write_to(self.near)
        self.await_clean_status()
        self.check_login(self.interrupter.random.choice(self.near))
        self.clients.check(leader(self.near))
        self.clients.check(leader(self.far), is_standby=True)
        with self.record.paused:
            self.record.wait_for(leader(self.far))
            self.record.check(leader(self.near), action="work")
            self.record.renew(self.near)
            self.record.wait_for(leader(self.far))
        self.await_archive()
        self.record.write_to(self.near)

    def check_login(self, host: Host) -> None:
        """The node knows the application's user, has a certificate from the CA, and refuses plain text."""
        cli = f"db1# QUORATE_CONFIG= quorate cli -h {host.name}"
        app = f"{cli} --cacert ca.pem --user app --password-file app.password"
        self.run(f"{app} GET name\njohn\n{app} CONFIG GET maxmemory\nquorate: NOPERM …")
        self.run(f"{app} -p 26379 SENTINEL CKQUORUM mymaster\nOK …\n{cli} PING\n… this node speaks TLS only…")


def attempt(host: Host, line: str) -> tuple[int, str]:
    """Runs a command. `undo` gets a terminal, at which the operator types yes."""
    if "quorate undo" not in line:
        return host.attempt(line)
    keyboard, terminal = os.openpty()
    try:
        os.write(keyboard, b"yes\n")
        code, output = host.attempt(line, terminal)
    finally:
        os.close(keyboard)
        os.close(terminal)
    return code, output.replace(QUESTION, f"{QUESTION}yes\n")


def check_taken(sections: list[Section]) -> None:
    for guide in sections:
        if left := guide.left():
            raise Failed(f"{guide.name} has steps that were not run: {left}")


@dataclass(frozen=True)
class Procedure:
    """A function that causes a fault if need be, and follows these sections. It ends with the members that it found."""

    function: Callable[..., None]
    sections: tuple[str, ...]

    @property
    def name(self) -> str:
        return self.function.__name__.replace("_", "-")

    def __call__(self, deployment: Deployment) -> None:
        sections = [section(name) for name in self.sections]
        self.function(deployment, *sections)
        check_taken(sections)


def follows(page: str, *anchors: str) -> Callable[[Callable[..., None]], Procedure]:
    """Makes a function a procedure. It gets these sections of the page; a name with `#` is in another page."""
    return lambda function: Procedure(function, tuple(name if "#" in name else f"{page}#{name}" for name in anchors))
