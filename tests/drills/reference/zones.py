"""The procedures of docs/operate/zones.md, and what they promise: fresh reads in each zone, and no failed write."""

import os
import re
import signal
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from itertools import product
from typing import Any

import namespaces
from deployment import Deployment, follows
from guides import Section
from hosts import Host, await_serving, kill, leader, start
from services import VALKEY
from support.cluster import Failed, Machine, sleep, until
from support.resp import Connection, ErrorReply, ask

ZONES = ("a", "b", "c")
CLUSTER_PORT = 19000
READS = 2000
# A fault outlasts the lease and an election. The rest lets the followers get new leases.
FAULT_SECONDS, REST_SECONDS = 1.2, 1.5
LEASED_SHARE_MIN = 0.95
NODES = "db1:9000,db2:9000,db3:9000"


def start_valkey(machine: Machine, program: str) -> list[int]:
    """Returns the ports of a primary and its two replicas in cluster mode."""
    ports, bus_ports = ([machine.port() for _ in ZONES] for _ in range(2))
    for zone, port, bus_port in zip(ZONES, ports, bus_ports):
        flags = f"--cluster-enabled yes --repl-diskless-sync-delay 0 --availability-zone {zone}".split()
        machine.start(port, program, "--bind", "127.0.0.1", "--port", port, "--cluster-port", bus_port, *flags)
        until(lambda port=port: "PONG" in ask(port, "PING"), "Valkey answers")
    with Connection(ports[0]) as primary:
        primary.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        found = re.search("[0-9a-f]{40}", ask(ports[0], "CLUSTER", "MYID"))
        for port, bus_port in zip(ports[1:], bus_ports[1:]):
            primary.call("CLUSTER", "MEET", "127.0.0.1", port, bus_port)
            until(lambda port=port: "OK" in ask(port, "CLUSTER", "REPLICATE", found[0]), "a replica follows")
    until(lambda: all("cluster_state:ok" in ask(port, "CLUSTER", "INFO") for port in ports), "Valkey serves")
    until(lambda: "OK" in ask(ports[0], "SET", "ready", "1"), "Valkey takes writes")
    until(lambda: all(ask(port, "CLUSTER", "SLOTS").count("127.0.0.1") == 3 for port in ports), "all are listed")
    return ports


def gets_in(info: str) -> int:
    found = re.search(r"cmdstat_get:calls=(\d+)", info)
    return int(found[1]) if found else 0


def read_in_each_zone(
    d: Deployment, name: str, seed: tuple[str, int], infos: list[Callable[[], str]], **login: Any
) -> int:
    """GLIDE must read in its own zone. Returns the number of stale values."""
    from glide_sync import GlideClusterClient, GlideClusterClientConfiguration, NodeAddress, ReadFrom

    stale, choice = 0, ReadFrom.AZ_AFFINITY_REPLICAS_AND_PRIMARY
    for zone, info in zip(ZONES, infos):
        settings = dict(read_from=choice, client_az=zone, request_timeout=5000, **login)
        client = GlideClusterClient.create(GlideClusterClientConfiguration([NodeAddress(*seed)], **settings))
        before = gets_in(info())
        for number in range(READS):
            client.set("key", f"{zone}{number}")
            stale += client.get("key") != f"{zone}{number}".encode()
        client.close()
        if (near := gets_in(info()) - before) < READS:
            raise Failed(f"{name}: GLIDE in zone {zone} sent only {near} of {READS} reads there")
    d.notes.append(f"{name}: GLIDE read {READS} times in each zone, and got {stale} stale values")
    return stale


def compare_with_valkey(d: Deployment) -> None:
    from glide_sync import AdvancedGlideClusterClientConfiguration, ServerCredentials, TlsAdvancedConfiguration

    authority = TlsAdvancedConfiguration(root_pem_cacerts=(d.db1.home / "ca.pem").read_bytes())
    login = dict(
        use_tls=True,
        credentials=ServerCredentials((d.db1.home / "app.password").read_text().strip(), "app"),
        advanced_config=AdvancedGlideClusterClientConfiguration(connection_timeout=5000, tls_config=authority),
    )
    infos = [lambda it=host: it.call("INFO", "commandstats") for host in d.near]
    if stale := read_in_each_zone(d, "quorate", ("db1", CLUSTER_PORT), infos, **login):
        raise Failed(f"GLIDE has read {stale} stale values")
    with ExitStack() as stack:
        ports = start_valkey(Machine(stack, d.machine.folder), VALKEY)
        infos = [lambda it=port: ask(it, "INFO", "commandstats") for port in ports]
        read_in_each_zone(d, "Valkey", ("127.0.0.1", ports[0]), infos)


def write_during(d: Deployment, name: str, at: Host, fault: Callable[[], object]) -> None:
    """No write at a node may fail during a fault that begins while both followers hold a lease."""

    def holds_lease(host: Host) -> bool:
        with suppress(OSError, ErrorReply):
            host.call("GET", "name")
        return host.info("read_lease") == "held"

    until(lambda: all(map(holds_lease, d.near)), "all nodes hold a lease")
    is_over, pauses, errors = threading.Event(), [0.0], list[str]()

    def write() -> None:
        try:
            with at.connect("app") as connection:
                while not is_over.is_set():
                    began = time.monotonic()
                    connection.call("INCR", "writes")
                    pauses.append(time.monotonic() - began)
        except (OSError, ErrorReply) as error:
            errors.append(repr(error))

    writer = threading.Thread(target=write)
    writer.start()
    try:
        sleep(0.2)
        fault()
        sleep(1)
    finally:
        is_over.set()
        writer.join()
    if errors:
        raise Failed(f"{name}: a write fails with {errors[0]}")
    d.notes.append(f"{name}: the longest of {len(pauses)} writes took {max(pauses) * 1000:.0f} ms")


@follows("zones.md", "three-zones", "choose-the-leader")
def read_in_own_zone(d: Deployment, zones: Section, choose: Section) -> None:
    def restart_preferred() -> None:
        d.db1.run("systemctl restart quorate")
        until(d.db1.leads, "the lead returns")

    d.db1.configure(choose.file("toml"))
    d.configure(d.near, f"{zones.file('toml')}cluster-port = {CLUSTER_PORT}")
    until(d.db1.leads, "the preferred node leads")
    compare_with_valkey(d)
    for name, end in (("a holder is killed", lambda: kill([d.db3])), ("a holder stops", lambda: d.db3.run("stop"))):
        write_during(d, name, d.db1, end)
        start([d.db3])
    write_during(d, "FAILOVER", d.db3, lambda: d.db1.call("FAILOVER", "TO", "db2", 9000))
    write_during(d, "the preferred node restarts, and leads", d.db3, restart_preferred)
    d.check()
    check_with_delays(d)
    # The leases stay for the other procedures, but some of those choose the leader themselves.
    d.db1.unset("leader-priority")
    d.db1.run("systemctl restart quorate")


def route(hosts: list[Host], victim: Host | None, line: str) -> None:
    """Changes the routes between the victim and the other nodes, or between all of them. `{}` is the destination."""
    for here in hosts:
        others = [there for there in hosts if there is not here and victim in (None, here, there)]
        here.run(" && ".join(f"ip route {line.format(there.address)}" for there in others))


def total(hosts: list[Host], field: str) -> int:
    return sum(int(host.info(field).removeprefix("calls=").partition(",")[0] or 0) for host in hosts)


def count_leased_reads(d: Deployment) -> str:
    leading, fields = leader(d.near), ("leased_reads", "cmdstat_get")
    followers = [host for host in d.near if host is not leading]
    before = [total(followers, field) for field in fields]
    d.db1.run(f"quorate bench {NODES} --reads 90 --keys 100000 --seconds 5")
    leased, reads = (total(followers, field) - earlier for field, earlier in zip(fields, before))
    result = f"{leased:,} of {reads:,} reads at followers needed no message"
    if not leased >= LEASED_SHARE_MIN * reads > 0:
        raise Failed(f"only {result}")
    return result


def check_during_faults(d: Deployment) -> str:
    """Gives each kind of fault to a follower and to the leader. The clients of `quorate check` reach every node."""

    def freeze(host: Host) -> None:
        host.signal(signal.SIGSTOP)
        sleep(FAULT_SECONDS)
        host.signal(signal.SIGCONT)

    def crash(host: Host) -> None:
        kill([host])
        start([host])
        sleep(FAULT_SECONDS)

    def cut_off(host: Host) -> None:
        route(d.near, host, "replace blackhole {}")
        sleep(FAULT_SECONDS)
        route(d.near, host, "replace {} dev tun")

    plan, leased = list(product((freeze, crash, cut_off), (False, True))), 0
    seconds = round((len(plan) + 1) * (FAULT_SECONDS + 3 * REST_SECONDS))
    check = d.db4.spawn(f"quorate check {NODES} --config {d.db1.etc}/quorate.toml --seconds {seconds} --strict")
    d.machine.stack.callback(check.kill)
    for fault, hits_leader in plan:
        before = total(d.near, "leased_reads")
        sleep(REST_SECONDS)
        leased += total(d.near, "leased_reads") - before
        leading = leader(d.near)
        fault(leading if hits_leader else next(host for host in d.near if host is not leading))
    if check.poll() is not None:
        raise Failed(f"the check has ended before the faults: {check.communicate()[0]}")
    verdict = " ".join(check.communicate()[0].split())
    result = f"{len(plan)} faults, with {leased:,} reads under a lease between them: {verdict}"
    if check.returncode or leased <= 0:
        raise Failed(result)
    return result


def check_with_delays(d: Deployment) -> None:
    """Leads the packets between the nodes through `tests/bench/delay.c`, whose devices and routes end with it."""
    with ExitStack() as stack:
        relay = namespaces.start(stack, d.tools / "delay", *(f"tun-{host.name}" for host in d.near))
        assert relay.stdin and relay.stdout
        # Otherwise packets also wait for a free core.
        with suppress(PermissionError):
            os.sched_setscheduler(relay.pid, os.SCHED_FIFO, os.sched_param(1))
        for round_trip_ms in (1, 10):
            print(round_trip_ms * 500, file=relay.stdin, flush=True)
            relay.stdout.readline()
            if round_trip_ms == 1:
                for host in d.near:
                    namespaces.ip(f"link set tun-{host.name} netns {host.holder.pid} name tun")
                    host.run(f"ip address add {host.address}/32 dev tun && ip link set tun up")
                route(d.near, None, "replace {} dev tun")
            for measure in (check_during_faults, count_leased_reads):
                await_serving(d.near)
                d.notes.append(f"{round_trip_ms} ms between nodes: {measure(d)}")


PROCEDURES = [read_in_own_zone]
