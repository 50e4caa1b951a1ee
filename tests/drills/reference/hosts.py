"""The machines of the manual, each with its own network, name, `/etc` and `/var`, so that commands run as printed.

The clients and the S3 server run beside this process, on the switch that connects the machines. Nothing outside can be
reached from there.
"""

import json
import os
import shutil
import signal
import socket
import ssl
import subprocess
import threading
from contextlib import closing, suppress
from functools import cache
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

from guides import ROOT
from namespaces import ip
from support.cluster import TIMEOUT_SECONDS, Failed, Machine, run, until
from support.resp import Connection, ErrorReply

ADDRESSES = {f"db{n}": f"10.0.0.{n}" for n in range(1, 8)} | {f"far{n}": f"10.0.0.1{n}" for n in range(1, 4)}
SWITCH = "10.0.0.100"
PORT, HTTP_PORT = 9000, 9121
COMMAND_SECONDS = 3 * TIMEOUT_SECONDS
STAND_INS = Path(__file__).with_name("stand_ins.sh")
MOUNTS = """
    ip link set lo up && hostname "$0"
    mount --bind var /var && mount --bind share /usr/share && mount --bind etc /etc
    mount -t tmpfs -o size=2g none /var/lib/quorate && mount -t tmpfs none /dev/shm
    echo ready && exec sleep infinity
"""


def faketime() -> Path | None:
    return next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)


@cache
def tls(authorities: str) -> ssl.SSLContext:
    return ssl.create_default_context(cadata=authorities)


class Host:
    def __init__(self, machine: Machine, name: str, program: str, slow_disk: Path) -> None:
        self.machine, self.name, self.address = machine, name, ADDRESSES[name]
        self.root, self.log = machine.folder / name, machine.folder / f"{name}.log"
        self.home, self.etc = self.root / "root", self.root / "etc" / "quorate"
        self.install(program, slow_disk)
        threading.Thread(target=self.note_readiness, daemon=True).start()
        words = ["unshare", "--net", "--mount", "--uts", "sh", "-ec", MOUNTS, name]
        self.holder = machine.stack.enter_context(subprocess.Popen(words, cwd=self.root, stdout=subprocess.PIPE))
        machine.stack.callback(self.holder.kill)
        if not (self.holder.stdout and self.holder.stdout.readline()):
            raise Failed(f"{name} can't be set up")
        ip(f"link add {name} type veth peer name eth0 netns {self.holder.pid}", f"link set {name} master switch up")
        machine.stack.callback(ip, f"link delete {name}")
        machine.stack.callback(kill, [self])
        self.run(f"ip address add {self.address}/24 dev eth0 && ip link set eth0 up")

    def install(self, program: str, slow_disk: Path) -> None:
        """Lays out what the Debian package installs. The user `quorate` is another name for root."""
        for folder in ("root", "bin", "etc/quorate", "etc/cron.daily", "var/lib/quorate", "share/quorate"):
            (self.root / folder).mkdir(parents=True)
        (self.root / "bin" / "quorate").symlink_to(program)
        for name in ("backup-nightly", "quorate.service"):
            shutil.copy(ROOT / "src" / "deploy" / name, self.root / "share" / "quorate")
        files = {
            "etc/passwd": "root:x:0:0::/:/bin/sh\nquorate:x:0:0::/:/bin/sh\n",
            "etc/group": "root:x:0:\nquorate:x:0:\n",
            # Debian maps a machine's own name to a loopback address.
            "etc/hosts": f"127.0.1.1 {self.name}\n{host_names()}",
            "etc/nsswitch.conf": "hosts: files\n",
            "root/clock": "+0\n",
            "root/faults": f"SLOW_DISK={self.home}/slow LD_PRELOAD={slow_disk}",
        }
        if self.name == "db2":
            clock = f"DONT_FAKE_MONOTONIC=1 FAKETIME_TIMESTAMP_FILE={self.home}/clock FAKETIME_CACHE_DURATION=1"
            files["root/faults"] += f":{faketime()} {clock}"
        for name, text in files.items():
            (self.root / name).write_text(text)

    def note_readiness(self) -> None:
        """Listens as systemd does for a service of Type=notify."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            systemd.bind(str(self.home / "notify"))
            while message := systemd.recv(100):
                if message.startswith(b"READY=1"):
                    (self.home / "ready").touch()

    def spawn(self, line: str, stdin: int = subprocess.DEVNULL, stderr: int = subprocess.STDOUT) -> subprocess.Popen:
        """Starts a command line in root's shell."""
        variables = dict(HOME=str(self.home), LOG=str(self.log), PATH=f"{self.root}/bin:{os.environ['PATH']}")
        words = ["nsenter", "-t", str(self.holder.pid), "--net", "--mount", "--uts"]
        words += ["bash", "--norc", "-c", f"cd && . {STAND_INS}\n{line}"]
        pipes = dict(stdin=stdin, stdout=subprocess.PIPE, stderr=stderr)
        return subprocess.Popen(words, env=variables, text=True, errors="replace", start_new_session=True, **pipes)

    def attempt(self, line: str, stdin: int = subprocess.DEVNULL) -> tuple[int, str]:
        """Returns the exit code and the output of a command line."""
        process = self.spawn(line, stdin)
        try:
            output = process.communicate(timeout=COMMAND_SECONDS)[0]
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            raise Failed(f"{self.name}# {line} does not end:\n{process.communicate()[0][-2000:]}") from None
        return process.returncode, output

    def run(self, line: str) -> str:
        code, output = self.attempt(line)
        if code:
            raise Failed(f"{self.name}# {line} ends with code {code}:\n{output}")
        return output

    def is_running(self) -> bool:
        return (self.home / "pid").exists() and not (self.home / "exit-code").exists()

    def signal(self, number: int) -> None:
        if self.is_running():
            with suppress(ProcessLookupError):
                os.kill(int((self.home / "pid").read_text()), number)

    def plug(self, is_connected: bool) -> None:
        """Connects the machine to the switch, or drops all its packets."""
        ip(f"link set {self.name} {'master switch' if is_connected else 'nomaster'}")

    def configure(self, settings: str) -> None:
        """Puts these lines into the node's file, in place of those with the same keys."""
        self.unset(*(line.split()[0] for line in settings.splitlines()))
        with open(self.etc / "quorate.toml", "a") as file:
            print(settings.strip(), file=file)

    def unset(self, *keys: str) -> None:
        file = self.etc / "quorate.toml"
        lines = file.read_text().splitlines(keepends=True)
        file.write_text("".join(line for line in lines if line.partition(" ")[0] not in keys))

    def connect(self, user: str = "default", seconds: float = TIMEOUT_SECONDS / 2) -> Connection:
        """Logs in as the administrator or the application, with the files that the operator has made on db1."""
        files = self.machine.folder / "db1" / "root"
        password = (files / ("client.password" if user == "default" else f"{user}.password")).read_text().strip()
        link = socket.create_connection((self.address, PORT), seconds)
        connection = Connection(PORT, tls((files / "ca.pem").read_text()).wrap_socket(link, server_hostname=self.name))
        connection.call("AUTH", user, password)
        return connection

    def call(self, *words: object) -> Any:
        with self.connect() as connection:
            return connection.call(*words)

    def info(self, field: str) -> str:
        """The value of a field of INFO; empty if the node does not answer."""
        with suppress(OSError, ErrorReply):
            lines = self.call("INFO", "all").splitlines()
            return dict(line.split(":", 1) for line in lines if ":" in line).get(field, "")
        return ""

    def get(self, path: str) -> str:
        """A page of the node's HTTP port; empty if the node does not answer."""
        with suppress(OSError, HTTPException), closing(HTTPConnection(self.address, HTTP_PORT, timeout=5)) as link:
            link.request("GET", path)
            return link.getresponse().read().decode()
        return ""

    def status(self) -> dict[str, Any]:
        with suppress(ValueError):
            return dict(json.loads(self.get("/status.json")))
        return {"problems": [{"name": "no answer", "text": ""}]}

    def problems(self) -> dict[str, str]:
        return {problem["name"]: problem["text"] for problem in self.status()["problems"]}

    def leads(self) -> bool:
        return self.status().get("leader") == f"{self.name}:{PORT}"


def host_names() -> str:
    return "127.0.0.1 localhost\n" + "".join(f"{address} {name}\n" for name, address in ADDRESSES.items())


def create_switch(folder: Path) -> None:
    """Only a script that `run_isolated` has started may call this."""
    assert os.getpid() == 1
    (folder / "hosts").write_text(host_names())
    run("mount", "--bind", folder / "hosts", "/etc/hosts")
    # A bridge would otherwise change its address with its ports.
    ip("link set lo up", "link add switch address 02:00:00:00:00:01 type bridge")
    ip(f"address add {SWITCH}/24 dev switch", "link set switch up")


def kill(hosts: list[Host]) -> None:
    for host in hosts:
        host.signal(signal.SIGKILL)
    until(lambda: not any(host.is_running() for host in hosts), "the killed nodes end")


def start(hosts: list[Host]) -> None:
    for host in hosts:
        host.run("NO_BLOCK=1 systemctl start quorate")


def leader(hosts: list[Host]) -> Host:
    found: list[Host] = []
    until(lambda: found.extend(filter(Host.leads, hosts)) or found, "a node leads")
    return found[0]


def await_serving(hosts: list[Host]) -> None:
    def serves(host: Host) -> bool:
        if not host.is_running():
            raise Failed(f"the node of {host.name} has ended")
        status = host.status()
        return bool(status.get("ready") and status["leader"] and status["majority"]["voters"] == len(hosts))

    until(lambda: all(map(serves, hosts)), f"{', '.join(host.name for host in hosts)} serve")
