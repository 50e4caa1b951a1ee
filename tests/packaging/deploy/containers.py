"""What a container engine does to a process, made of namespaces: its own address, root, user and process ids.

The root has this machine's /usr in place of an image. The chart's test runs its pods in this way, and `runc.py` runs
the real image on the same network. The caller must be root, in namespaces of its own.
"""

import os
import shlex
import signal
import socket
import struct
import subprocess
import threading
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from nodes import DEPLOY, PATIENCE_S, run

# Reserved for documentation, and no route leads out of it.
NETWORK = "198.51.100"
GATEWAY = f"{NETWORK}.1"
PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclass
class Mount:
    source: Path
    target: str
    is_read_only: bool


@dataclass
class Spec:
    """How a container is started."""

    name: str
    command: list[str]
    environment: dict[str, str]
    user: int
    groups: list[int]
    is_read_only: bool
    is_confined: bool
    mounts: list[Mount]
    resolver_options: str = ""
    # In bytes. Only runc applies it.
    memory_max: int | None = None
    # A build of quorate in place of the engine's. runc takes that of the image.
    program: str = ""


class NameServer:
    """Answers with the IPv4 address that `find` gives for the asker's address and a name. No other name exists."""

    def __init__(self, find: Callable[[str, str], str | None]) -> None:
        self.find = find
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind((GATEWAY, 53))
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self) -> None:
        while True:
            query, client = self.socket.recvfrom(512)
            self.socket.sendto(self.answer(client[0], query), client)

    def answer(self, asker: str, query: bytes) -> bytes:
        labels, at = [], 12
        while size := query[at]:
            labels.append(query[at + 1 : at + 1 + size].decode())
            at += 1 + size
        address, record = self.find(asker, ".".join(labels)), b""
        if address and query[at + 1 : at + 3] == b"\0\1":
            record = struct.pack("!HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address)
        flags = 0x8580 if address else 0x8583
        return query[:2] + struct.pack("!5H", flags, 1, bool(record), 0, 0) + query[12 : at + 5] + record


class Engine:
    """A bridge, and containers on it. Each start gets a new address unless it is given one."""

    def __init__(self, program: str, place: Path) -> None:
        self.program, self.place = program, place
        self.started: list[Container] = []
        run("mount", "-t", "tmpfs", "none", "/run")
        bridge = f"link add hub address 02:00:00:00:00:01 type bridge\naddress add {GATEWAY}/24 dev hub\n"
        run("ip", "-batch", "-", given=f"link set lo up\n{bridge}link set hub up\n")

    def start(self, spec: Spec, address: str | None = None) -> "Container":
        number = len(self.started) + 2
        container = self.create(spec, f"c{number}", address or f"{NETWORK}.{number}")
        self.started.append(container)
        container.plug_in()
        container.start(spec.program or self.program)
        return container

    def create(self, spec: Spec, label: str, address: str) -> "Container":
        return Container(spec, label, address, self.place)


class Container:
    process: subprocess.Popen[bytes]

    def __init__(self, spec: Spec, label: str, address: str, place: Path) -> None:
        self.spec, self.label, self.address = spec, label, address
        self.root, self.log = place / label, place / f"{label}.log"

    def plug_in(self) -> None:
        # As with Docker, the hardware address follows from the IP address.
        label, hardware = self.label, "02:00:" + socket.inet_aton(self.address).hex(":")
        cable = f"link add {label} master hub up type veth peer name eth0 address {hardware} netns {label}"
        run("ip", "-batch", "-", given=f"netns add {label}\n{cable}\n")
        inside = f"link set lo up\naddress add {self.address}/24 dev eth0\nlink set eth0 up\n"
        run("ip", "-netns", label, "-batch", "-", given=inside)

    def unplug(self) -> None:
        """Disconnects a container, so that nothing answers at its address, not even with a refusal."""
        run("ip", "link", "delete", self.label)

    def write_resolver_files(self, folder: Path) -> None:
        (folder / "hosts").write_text(f"127.0.0.1 localhost\n{self.address} {self.spec.name}\n")
        (folder / "resolv.conf").write_text(f"nameserver {GATEWAY}\n{self.spec.resolver_options}")

    def start(self, program: str) -> None:
        for folder in ("usr", "etc", "proc", "dev/shm", "tmp", *(mount.target[1:] for mount in self.spec.mounts)):
            (self.root / folder).mkdir(parents=True, exist_ok=True)
        for name in ("bin", "sbin", "lib", "lib64"):
            (self.root / name).symlink_to(f"usr/{name}")
        (self.root / "tmp").chmod(0o1777)
        self.write_resolver_files(self.root / "etc")
        mounts = [Mount(Path("/usr"), "/usr", True), *self.spec.mounts]
        script = [
            f"mount --bind {self.root} {self.root}; cd {self.root}",
            *(f"mount --bind -o {'ro' if one.is_read_only else 'rw'} {one.source} .{one.target}" for one in mounts),
            "mount -t proc proc proc; mount -t tmpfs -o size=64m shm dev/shm; mount -t tmpfs bin usr/local/bin",
            "for file in dev/null dev/urandom; do : >$file; mount --bind /$file $file; done",
            f": >usr/local/bin/quorate; mount --bind -o ro {shlex.quote(program)} usr/local/bin/quorate",
            f"install {shlex.quote(str(DEPLOY))}/image/* usr/local/bin",
            f"mount -o remount,bind,{'ro' if self.spec.is_read_only else 'rw'} {self.root}",
            f"exec chroot . {shlex.join(self.as_user(self.spec.command))}",
        ]
        alone = ["nsenter", f"--net=/run/netns/{self.label}", "unshare", "--mount", "--pid", "--fork"]
        with self.log.open("w") as log:
            words = [*alone, "sh", "-ec", "\n".join(script)]
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env={"PATH": PATH})

    def as_user(self, command: list[str]) -> list[str]:
        spec = self.spec
        user = [f"--reuid={spec.user}", f"--regid={spec.groups[0]}", f"--groups={','.join(map(str, spec.groups))}"]
        limits = ["--no-new-privs", "--bounding-set=-all"] if spec.is_confined else []
        variables = [f"{name}={value}" for name, value in spec.environment.items()]
        return ["setpriv", *user, *limits, "env", "-i", *variables, *command]

    def pid(self) -> int:
        """Returns the ID of the container's first process, as seen from this namespace."""
        return int(Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text())

    def execute(self, *command: str) -> subprocess.CompletedProcess[str]:
        enter = ["nsenter", f"--target={self.pid()}", "--net", "--pid", "--mount", "--root", "--wd"]
        words = [*enter, *self.as_user(list(command))]
        return subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE_S)

    def end(self, how: signal.Signals, grace_s: float = PATIENCE_S) -> int:
        os.kill(self.pid(), how)
        return self.process.wait(grace_s)

    def has_ended(self) -> bool:
        return self.process.poll() is not None
