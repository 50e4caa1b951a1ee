"""Quorate or Redis with Sentinels on three machines, of which the first leads and can fail.

Each machine is a network namespace. The clients run beside this process, on the switch that connects the machines.
Only a process in a network namespace of its own may use this module.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import time
from abc import ABC, abstractmethod

from namespaces import ip
from support.cluster import TIMEOUT_SECONDS, Failed, Machine, until
from support.resp import Connection, ask

ADDRESSES, SWITCH = ("10.0.0.1", "10.0.0.2", "10.0.0.3"), "10.0.0.100"
PORT, SENTINEL_PORT, MASTER_NAME = 6379, 26379, "mymaster"
FAULTS = ["killed", "frozen", "silent", "restarted"]
SUSPECT_MS = 500
# After a split vote, Sentinels wait twice this long. Their default is three minutes.
FAILOVER_TIMEOUT_MS = 3000
# How long a restarted machine stays down.
DOWN_SECONDS = 2
EVENTS = "KEA"
REDIS_SERVER = os.environ.get("QUORATE_REDIS_SERVER", "redis-server")


class Host:
    """A machine on the switch, and the servers that run on it."""

    def __init__(self, machine: Machine, number: int) -> None:
        self.machine, self.name, self.address = machine, f"db{number}", ADDRESSES[number - 1]
        self.home = machine.folder / self.name
        self.home.mkdir()
        self.commands: list[list[str]] = []
        self.servers: list[subprocess.Popen[bytes]] = []
        hardware = f"02:00:00:00:00:0{number}"
        ip(
            f"netns add {self.name}",
            f"link add {self.name} type veth peer name eth0 address {hardware} netns {self.name}",
            f"link set {self.name} master switch up",
            # Otherwise a failed ARP request would tell the clients that a silent machine is gone.
            f"neighbour add {self.address} lladdr {hardware} dev switch nud permanent",
        )
        ip("link set lo up", f"address add {self.address}/24 dev eth0", "link set eth0 up", namespace=self.name)

    def add_server(self, *command: object) -> None:
        self.commands.append(["nsenter", f"--net=/run/netns/{self.name}", *map(str, command)])
        self.start(self.commands[-1])

    def start(self, command: list[str]) -> None:
        with open(self.machine.folder / f"{self.name}.log", "ab") as log:
            # In the shell's process group, a frozen server would be woken when that shell ends.
            server = subprocess.Popen(command, cwd=self.home, stdout=log, stderr=log, start_new_session=True)
        self.servers.append(self.machine.stack.enter_context(server))
        self.machine.stack.callback(server.kill)

    def fail(self, fault: str) -> None:
        if fault == "silent":
            return ip(f"link set {self.name} nomaster")
        for server in self.servers:
            server.send_signal(dict(killed=signal.SIGKILL, frozen=signal.SIGSTOP, restarted=signal.SIGTERM)[fault])
        if fault == "restarted":
            while self.servers:
                self.servers.pop().wait(TIMEOUT_SECONDS)
            time.sleep(DOWN_SECONDS)
            for command in self.commands:
                self.start(command)

    def info(self, field: str, port: int = PORT) -> str:
        lines = ask(port, "INFO", address=self.address).splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line).get(field, "")

    def master(self) -> str:
        """The address that this machine's Sentinel names; empty if it names none."""
        reply = ask(SENTINEL_PORT, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER_NAME, address=self.address)
        return next((address for address in ADDRESSES if address in reply.split()), "")


class System(ABC):
    def __init__(self, machine: Machine) -> None:
        # A bridge would otherwise change its address with its ports.
        ip("link set lo up", "link add switch address 02:00:00:00:01:00 type bridge")
        ip(f"address add {SWITCH}/24 dev switch", "link set switch up")
        self.hosts = [Host(machine, number) for number in (1, 2, 3)]

    @abstractmethod
    def start(self, quorate: str, flags: list[str]) -> None:
        """Starts the servers, and waits until they could survive a fault of the first machine."""

    def first_leads(self) -> bool:
        return all(host.master() == ADDRESSES[0] for host in self.hosts)

    def numbers(self, key: str) -> list[int]:
        """The elements of a list, from the master that a healthy machine names."""
        if not (master := self.hosts[1].master()):
            raise Failed("no master is known")
        with Connection(PORT, socket.create_connection((master, PORT), TIMEOUT_SECONDS)) as connection:
            elements = connection.call("LRANGE", key, 0, -1)
        assert isinstance(elements, list)
        return [int(str(element)) for element in elements]


class Quorate(System):
    def start(self, quorate: str, flags: list[str]) -> None:
        peers = ",".join(f"{address}:{PORT}" for address in ADDRESSES)
        for host in self.hosts:
            host.add_server(
                quorate, PORT, "--sentinel-port", SENTINEL_PORT,
                "--peers", peers, "--listen", host.address, "--advertise", host.address, "--trust-network",
                "--suspect-timeout", SUSPECT_MS, "--notify-keyspace-events", EVENTS, *flags,
            )
        until(lambda: all(host.info("voters") == "3" and host.master() for host in self.hosts), "all nodes vote")
        until(self.moves_leadership, "the first machine leads")

    def moves_leadership(self) -> bool:
        if (leader := self.hosts[0].master()) not in ("", ADDRESSES[0]):
            ask(PORT, "FAILOVER", "TO", ADDRESSES[0], str(PORT), address=leader)
        return self.first_leads()


class Redis(System):
    def start(self, quorate: str, flags: list[str]) -> None:
        for host in self.hosts:
            lines = [f"bind {host.address}", "protected-mode no", "appendonly yes", "appendfsync always"]
            lines += ["repl-diskless-sync-delay 0", f"notify-keyspace-events {EVENTS}"]
            lines += [f"replicaof {ADDRESSES[0]} {PORT}"] * (host != self.hosts[0])
            (host.home / "redis.conf").write_text("\n".join(lines))
            host.add_server(REDIS_SERVER, "redis.conf")
        until(lambda: all(host.info("master_link_status") == "up" for host in self.hosts[1:]), "the replicas follow")
        for host in self.hosts:
            lines = [f"bind {host.address}", f"sentinel monitor {MASTER_NAME} {ADDRESSES[0]} {PORT} 2"]
            lines += [f"sentinel down-after-milliseconds {MASTER_NAME} {SUSPECT_MS}"]
            lines += [f"sentinel failover-timeout {MASTER_NAME} {FAILOVER_TIMEOUT_MS}"]
            (host.home / "sentinel.conf").write_text("\n".join(lines))
            host.add_server(REDIS_SERVER, "sentinel.conf", "--sentinel")
        until(
            lambda: all(host.info("master0", SENTINEL_PORT).endswith("slaves=2,sentinels=3") for host in self.hosts),
            "the Sentinels know all servers",
        )


SYSTEMS: dict[str, type[System]] = {"quorate": Quorate, "Redis": Redis}
