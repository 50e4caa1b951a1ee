"""Three nodes with all kinds of ports, of which one can be killed, frozen or cut off from the others."""

from __future__ import annotations

import argparse
import os
import signal
import socket
import time
from contextlib import suppress
from pathlib import Path

from relay import Relay, end
from support.cluster import Cluster, Failed, Machine, Node
from support.resp import ask

FAULTS = ["kill", "freeze", "cut"]
# The time after which a partitioned node has noticed the partition.
NOTICED_SECONDS = 3


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--follower", action="store_true", help="a follower fails, not the leader")
    parser.add_argument("--late", action="store_true", help="the applications start after the fault")
    parser.add_argument("--flags", default="", help="more flags for the nodes, such as --flags=--read-lease=1s")


def has_socket(process_id: int, port: int) -> bool:
    """Whether a connection from this port of loopback is one of that process."""
    rows = [row.split() for row in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    wanted = {f"socket:[{row[9]}]" for row in rows if row[1].endswith(f":{port:04X}")}
    for descriptor in Path(f"/proc/{process_id}/fd").iterdir():
        with suppress(OSError):
            if os.readlink(descriptor) in wanted:
                return True
    return False


class MemberRelay(Relay):
    """A proxy in front of a member. It can also drop only what one process sends."""

    silenced: int | None = None

    def copy(self, source: socket.socket, sink: socket.socket) -> None:
        is_silenced = None
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                if self.silenced and is_silenced is None:
                    is_silenced = has_socket(self.silenced, source.getpeername()[1])
                if not (self.dropping or is_silenced):
                    sink.sendall(data)
        end(sink)


class FailingCluster(Cluster):
    """Clients reach the nodes directly, also if the members talk through relays."""

    def __init__(self, machine: Machine, options: argparse.Namespace, fault: str) -> None:
        super().__init__(machine, options.quorate, *options.flags.split())
        self.fault, self.of_follower, self.is_late = fault, options.follower, options.late
        self.authority = self.add_secret()
        self.sentinel_ports = {node: machine.port() for node in self.nodes}
        self.cluster_ports = {node: machine.port() for node in self.nodes}
        self.shared_ports = {node: machine.port() for node in self.nodes}
        # Each node also listens on this port, at an address of its own.
        self.common_port = machine.port()
        self.ips = {node: f"127.0.0.{at + 2}" for at, node in enumerate(self.nodes)}
        self.relays: list[MemberRelay] = []
        for node in self.nodes:
            node.name = f"127.0.0.1:{node.port}"
            node.flags += ["--listen", f"{self.ips[node]}:{self.common_port}"]
            node.flags += ["--shared-port", self.shared_ports[node]]
            node.flags += ["--sentinel-port", self.sentinel_ports[node], "--cluster-port", self.cluster_ports[node]]
            if fault == "cut":
                relay = MemberRelay(node.port)
                machine.stack.callback(relay.close)
                self.relays.append(relay)
                node.name = f"127.0.0.1:{relay.port}"
                node.flags += ["--sentinel-advertise", "localhost"]
        self.start()
        ask(self.ports[0], "ACL", "SETUSER", "ann", "on", ">sesame", "~*", "+@all")
        # The node that fails is first in every list of addresses, which is the worst case for clients.
        self.nodes.sort(key=Node.leads, reverse=not self.of_follower)
        if self.is_late:
            self.fail()
            time.sleep(NOTICED_SECONDS)

    def strike(self) -> None:
        """The applications are running."""
        if not self.is_late:
            self.fail()

    def fail(self) -> None:
        victim, fault = self.nodes[0], self.fault
        if victim.leads() == self.of_follower:
            raise Failed("the leader has changed before the fault")
        if fault == "cut":
            for relay in self.relays:
                relay.silenced, relay.dropping = victim.process.pid, relay.target == victim.port
        else:
            victim.process.send_signal(signal.SIGKILL if fault == "kill" else signal.SIGSTOP)

    def numbers(self, key: str) -> list[int]:
        """The elements of a list, from a node that has not failed."""
        with socket.create_connection(("127.0.0.1", self.nodes[1].port), 30) as link:
            link.sendall(f"LRANGE {key} 0 -1\nQUIT\n".encode())
            return [int(line) for line in link.makefile() if line.strip().isdigit()]
