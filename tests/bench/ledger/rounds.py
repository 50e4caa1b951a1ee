"""One round: new servers, a client that adds jobs, a fault, and the count."""

from __future__ import annotations

import json
import select
import signal
import subprocess
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import systems
from support.cluster import Failed, Machine, sleep, until
from systems import SYSTEMS, Group, System

JOBS_PER_SECOND = 200
BEFORE_SECONDS, AFTER_SECONDS = 3, 3
HANG_SECONDS, CUT_SECONDS = 10, 1
RECOVERY_SECONDS, REPORT_SECONDS = 90, 90
STEP_MS = 100
FAULTS = {
    "kill": "kill -9",
    "hang": f"SIGSTOP, and SIGCONT after {HANG_SECONDS} s",
    "cut": f"all replication is lost for {CUT_SECONDS} s, then kill -9",
}


@dataclass(frozen=True)
class Programs:
    quorate: str
    redis: str
    client: Path


@dataclass(frozen=True)
class Job:
    """A job that was acknowledged."""

    # The time of the acknowledgement, in Unix seconds.
    at: float
    runs: int
    # Whether the servers have the job after the fault.
    stored: bool

    @property
    def lost(self) -> bool:
        return not self.runs and not self.stored

    @property
    def stuck(self) -> bool:
        return not self.runs and self.stored


@dataclass(frozen=True)
class Result:
    system: str
    fault: str
    acknowledged: int
    lost: int
    stuck: int
    ran_twice: int
    # The longest time without an acknowledgement.
    pause_ms: int
    # Since the first acknowledgement, where the steps begin too.
    fault_at_ms: int
    acknowledged_by_step: list[int]
    lost_by_step: list[int]
    # The errors that the client saw, with their counts.
    errors: dict[str, int]


def strike(group: Group, fault: str) -> None:
    if fault == "hang":
        group.victim.send_signal(signal.SIGSTOP)
        sleep(HANG_SECONDS)
        group.victim.send_signal(signal.SIGCONT)
        return
    if fault == "cut":
        for relay in group.relays:
            relay.cut()
        sleep(CUT_SECONDS)
    group.victim.kill()
    group.victim.wait()
    for relay in group.relays:
        relay.mend()


def start_client(stack: ExitStack, script: Path, system: System, group: Group) -> subprocess.Popen[bytes]:
    setup = dict(ports=group.ports, sentinel=system.sentinel, guarded=system.guarded, wait=system.wait)
    command = ["node", str(script), json.dumps(setup | {"rate": JOBS_PER_SECOND})]
    client = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
    stack.callback(client.kill)
    output = client.stdout
    assert output
    until(lambda: bool(select.select([output], [], [], 0)[0]), "the first job is acknowledged")
    if output.readline() != b"started\n":
        raise Failed("the client did not start")
    return client


def count(name: str, fault: str, report: bytes, struck: float, ended: float) -> Result:
    found = json.loads(report)
    jobs = [Job(**job) for job in found["jobs"]]
    times = [job.at for job in jobs]
    if times[-1] < ended - AFTER_SECONDS:
        raise Failed(f"no job was acknowledged after the failover; the client saw {found['errors']}")
    steps = [int((at - times[0]) * 1000 // STEP_MS) for at in times]
    acknowledged, lost = [0] * (max(steps) + 1), [0] * (max(steps) + 1)
    for step, job in zip(steps, jobs):
        acknowledged[step] += 1
        lost[step] += job.lost
    return Result(
        system=name,
        fault=fault,
        acknowledged=len(jobs),
        lost=sum(lost),
        stuck=sum(job.stuck for job in jobs),
        ran_twice=sum(job.runs > 1 for job in jobs),
        pause_ms=round(max(later - at for at, later in zip(times, [*times[1:], ended])) * 1000),
        fault_at_ms=round((struck - times[0]) * 1000),
        acknowledged_by_step=acknowledged,
        lost_by_step=lost,
        errors=found["errors"],
    )


def measure(machine: Machine, programs: Programs, name: str, fault: str) -> Result:
    system = SYSTEMS[name]
    start, program = (systems.redis, programs.redis) if system.sentinel else (systems.quorate, programs.quorate)
    group = start(machine, program, system, fault == "cut")
    client = start_client(machine.stack, programs.client, system, group)
    sleep(BEFORE_SECONDS)
    struck = time.time()
    strike(group, fault)
    until(group.recovered, "the failover ends", RECOVERY_SECONDS)
    sleep(AFTER_SECONDS)
    ended = time.time()
    try:
        report = client.communicate(timeout=REPORT_SECONDS)[0]
    except subprocess.TimeoutExpired as error:
        raise Failed(f"the client did not report within {REPORT_SECONDS} s") from error
    if client.returncode:
        raise Failed(f"the client ended with code {client.returncode}")
    return count(name, fault, report, struck, ended)


def play(programs: Programs, name: str, fault: str) -> Result:
    with tempfile.TemporaryDirectory(prefix="quorate-ledger-") as folder, ExitStack() as stack:
        machine = Machine(stack, Path(folder))
        try:
            return measure(machine, programs, name, fault)
        except Failed as failure:
            raise Failed(f"{failure}\n{machine.log_tails(3)}") from failure
