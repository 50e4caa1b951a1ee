"""Three hosts in network namespaces, with a delay between them and none to this process.

              this process, 10.0.1.1
            /           |           \\        a veth pair each
      10.0.0.1      10.0.0.2      10.0.0.3
            \\           |           /        a TUN device each
                    `delay.c`
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from servers import Host

HOSTS = tuple(Host(f"node{number}", f"10.0.0.{number}") for number in (1, 2, 3))
CLIENT = "10.0.1.1"
# That of `delay.c`.
MTU = 9000


def run_isolated(environment: dict[str, str]) -> int:
    """Runs this script again in namespaces of its own. Its processes, devices and mounts vanish when it ends."""
    user = ["--user", "--map-root-user"] if os.geteuid() else []
    spaces = [*user, "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    # The exception makes `subprocess` kill the child.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    command = ["unshare", *spaces, sys.executable, *sys.argv]
    return subprocess.run(command, env=os.environ | environment, check=False).returncode


def start(stack: ExitStack, *command: object) -> subprocess.Popen[str]:
    """Starts a process with pipes for its input and output. It is killed when the stack closes."""
    pipe = subprocess.PIPE
    process = stack.enter_context(subprocess.Popen(list(map(str, command)), stdin=pipe, stdout=pipe, text=True))
    stack.callback(process.kill)
    return process


def ip(*commands: str, namespace: str | None = None) -> None:
    inside = ["-netns", namespace] if namespace else []
    subprocess.run(["ip", *inside, "-batch", "-"], input="\n".join(commands), text=True, check=True)


class Network:
    """Creates the hosts. Only a script that `run_isolated` has started may do so."""

    def __init__(self, stack: ExitStack, delay: Path) -> None:
        assert os.getpid() == 1
        # `ip netns` keeps its names below /run.
        subprocess.run(["mount", "-t", "tmpfs", "none", "/run"], check=True)
        ip("link set lo up")
        self.relay = start(stack, delay, *(f"tun-{host.namespace}" for host in HOSTS))
        self.set_round_trip(0)
        try:
            os.sched_setscheduler(self.relay.pid, os.SCHED_FIFO, os.sched_param(1))
        except PermissionError:
            print("without real-time priority, packets also wait for a free core; root avoids that", file=sys.stderr)
        for host in HOSTS:
            name, address = host.namespace, host.address
            ip(f"netns add {name}",
               f"link set tun-{name} netns {name}",
               f"link add {name} type veth peer name client netns {name}",
               f"address add {CLIENT} peer {address} dev {name}",
               f"link set {name} up")
            ip("link set lo up",
               f"address add {address} peer {CLIENT} dev client",
               "link set client up",
               f"address add {address}/24 dev tun-{name}",
               f"link set tun-{name} mtu {MTU} up", namespace=name)

    def set_round_trip(self, milliseconds: float) -> None:
        """Delays each packet between two hosts by half of that time."""
        assert self.relay.stdin and self.relay.stdout
        print(round(milliseconds * 1000 / 2), file=self.relay.stdin, flush=True)
        if not self.relay.stdout.readline():
            raise SystemExit("the relay between the hosts has ended")
