"""Runs a command, kills it or a node at a random moment, and repeats it."""

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from random import Random
from typing import Any

from hosts import COMMAND_SECONDS, Host, await_serving, kill, leader, start
from support.cluster import TIMEOUT_SECONDS, Failed, sleep

DOWN_SECONDS_MAX = 1


@dataclass
class Success:
    """A run that has exited with 0. The report is its JSON, and empty for a run as printed."""

    began_at: float
    report: dict[str, Any]


class Run:
    def __init__(self, host: Host, line: str) -> None:
        self.began_at, self.errors = time.time(), ""
        self.process = host.spawn(f"{line} --json", stderr=subprocess.PIPE)
        host.machine.stack.callback(self.kill)

    def kill(self) -> None:
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)

    def ends_within(self, seconds: float) -> bool:
        with suppress(subprocess.TimeoutExpired):
            self.process.communicate(timeout=seconds)
        return self.process.poll() is not None

    def finish(self) -> Success | None:
        output, errors = self.process.communicate(timeout=COMMAND_SECONDS)
        self.errors = errors.strip()
        if self.process.returncode > 0:
            print(f"    exit code {self.process.returncode}: {self.errors}", flush=True)
        return None if self.process.returncode else Success(self.began_at, json.loads(output))


class Interrupter:
    def __init__(self, random: Random) -> None:
        self.random = random
        # The seconds that each step took when it last ran undisturbed. A step that is not in here is only timed.
        self.durations: dict[str, float] = {}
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

    def successes(
        self, step: str, host: Host, line: str, as_printed: Callable[[], object], **clusters: list[Host]
    ) -> Iterator[Success]:
        """Yields each of two runs that exits with 0. The second meets healthy clusters, and has to succeed.

        At its first use, a step runs as printed, which shows how long it takes. After that, `line` is interrupted.
        """
        if step not in self.durations:
            began = time.time()
            as_printed()
            self.durations[step] = time.time() - began
            yield Success(began, {})
        elif first := self.interrupt(step, host, line, clusters):
            yield first
        run = Run(host, line)
        if not (second := run.finish()):
            raise Failed(f"the repeated {step} fails: {run.errors}")
        yield second

    def interrupt(self, step: str, host: Host, line: str, clusters: dict[str, list[Host]]) -> Success | None:
        victims: dict[str, list[Host]] = {}
        for name, cluster in clusters.items():
            leading = leader(cluster)
            victims[f"the {name}'s leader"] = [leading]
            victims[f"a follower of the {name}"] = [next(other for other in cluster if other is not leading)]
            victims[f"the whole {name}"] = cluster
        victim = self.random.choice(list(victims)) if victims and self.random.random() < 0.6 else "the command"
        run = Run(host, line)
        if self.await_moment(step, victim, run.ends_within):
            if victim in victims:
                kill(victims[victim])
                sleep(self.random.random() * DOWN_SECONDS_MAX)
                start(victims[victim])
            else:
                run.kill()
        success = run.finish()
        for cluster in clusters.values():
            await_serving(cluster)
        return success

    def summary(self) -> list[str]:
        lines = [f"{sum(hit for _, hit in self.hits)} of {len(self.hits)} interruptions hit a running command"]
        for step in sorted({step for step, _ in self.hits}):
            hits = [hit for name, hit in self.hits if name == step]
            lines.append(f"  {step}: {sum(hits)} of {len(hits)}")
        return lines
