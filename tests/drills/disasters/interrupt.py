"""Runs a command, kills it or a node at a random moment, and repeats it."""

import json
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from random import Random
from typing import Any

from support.cluster import TIMEOUT_SECONDS, Cluster, Failed, Machine, Node, sleep

DOWN_SECONDS_MAX = 1


@dataclass
class Success:
    """A run that has exited with 0."""

    began_at: float
    report: dict[str, Any]


def kill(nodes: list[Node]) -> None:
    for node in nodes:
        node.process.kill()
    for node in nodes:
        node.process.wait()


def restart(nodes: list[Node]) -> None:
    for node in nodes:
        node.start()


class Command:
    def __init__(self, machine: Machine, words: list[object]) -> None:
        self.began_at, pipe = time.time(), subprocess.PIPE
        self.process = subprocess.Popen(
            [*map(str, words), "--json"], cwd=machine.folder, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe
        )
        machine.stack.enter_context(self.process)
        machine.stack.callback(self.process.kill)
        self.errors = ""

    def ends_within(self, seconds: float) -> bool:
        with suppress(subprocess.TimeoutExpired):
            self.process.communicate(timeout=seconds)
        return self.process.poll() is not None

    def finish(self) -> Success | None:
        output, errors = self.process.communicate(timeout=2 * TIMEOUT_SECONDS)
        self.errors = errors.decode().strip()
        if self.process.returncode > 0:
            print(f"    exit code {self.process.returncode}: {self.errors}", flush=True)
        return None if self.process.returncode else Success(self.began_at, json.loads(output))


class Interrupter:
    def __init__(self, random: Random, durations: dict[str, float]) -> None:
        self.random = random
        # The seconds that each step took when it last ran undisturbed. A step that is not in here is only timed.
        self.durations = durations
        # For each interruption, its step and whether that was still running.
        self.hits: list[tuple[str, bool]] = []

    def await_moment(self, step: str, victim: str, ends_within: Callable[[float], bool]) -> bool:
        """Waits for a random moment of a step that has just begun. Returns whether to interrupt it."""
        began, duration = time.monotonic(), self.durations.get(step)
        delay = TIMEOUT_SECONDS if duration is None else self.random.random() * duration
        has_ended = ends_within(delay)
        if has_ended:
            self.durations[step] = time.monotonic() - began
        if duration is None:
            return False
        self.hits.append((step, not has_ended))
        remark = ", too late" if has_ended else ""
        print(f"  {step}: kill {victim} after {delay * 1000:.0f} of {duration * 1000:.0f} ms{remark}", flush=True)
        return True

    def successes(self, step: str, start: Callable[[], Command], **clusters: Cluster) -> Iterator[Success]:
        """Yields each run that exits with 0. The second run meets healthy clusters, and has to succeed."""
        victims: dict[str, list[Node]] = {}
        for name, cluster in clusters.items():
            leader = cluster.leader()
            victims[f"the {name}'s leader"] = [leader]
            victims[f"a follower of the {name}"] = [next(node for node in cluster.nodes if node is not leader)]
            victims[f"the whole {name}"] = cluster.nodes
        victim = self.random.choice(list(victims)) if victims and self.random.random() < 0.6 else "the command"
        command = start()
        if self.await_moment(step, victim, command.ends_within):
            if victim in victims:
                kill(victims[victim])
                sleep(self.random.random() * DOWN_SECONDS_MAX)
                restart(victims[victim])
            else:
                command.process.kill()
        first = command.finish()
        for cluster in clusters.values():
            cluster.wait_until_serving()
        if first:
            yield first
        command = start()
        if not (second := command.finish()):
            raise Failed(f"the repeated {step} fails: {command.errors}")
        yield second
