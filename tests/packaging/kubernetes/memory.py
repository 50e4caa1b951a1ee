"""Loads pods up to the limits that their nodes derive, and compares their peak memory with the pod's limit.

MEMORY_LIMIT_MIB sets that limit. The default is the lowest that the chart allows, where fixed costs weigh most.
"""

import os
import random
import re
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from clients import PodConnection
from kubelet import Pod
from releases import Release, eventually
from support.resp import ErrorReply, encode

LIMIT_MIB = int(os.environ.get("MEMORY_LIMIT_MIB", 1024))
PHASE_S = 10
BATCH_SIZE = 256 << 10
LARGE_SIZE = (LIMIT_MIB << 20) // 64
IDLE_CLIENTS = 100


@contextmanager
def load(release: Release, value_size: int, clients: int) -> Iterator[None]:
    """Each pod's clients write random keys as fast as they can. All keys would take more than the pod's memory."""
    is_done, password, value = threading.Event(), release.secret(), os.urandom(value_size // 2).hex()
    keys, written = (LIMIT_MIB << 20) // value_size, []

    def write(pod: Pod) -> None:
        while not is_done.wait(0.1):
            # Under overload, a node may refuse requests and close connections.
            with suppress(OSError, ErrorReply), PodConnection(pod) as connection:
                connection.call("AUTH", password)
                while not is_done.is_set():
                    pairs = [(random.randrange(keys), value) for _ in range(max(1, BATCH_SIZE // value_size))]
                    connection.call("MSET", *(word for pair in pairs for word in pair))
                    written.append(len(pairs) * value_size)

    for pod in release.pods() * clients:
        threading.Thread(target=write, args=[pod], daemon=True).start()
    try:
        eventually("the size of the limit is written", lambda: sum(written) > LIMIT_MIB << 20)
        yield
    finally:
        is_done.set()


def report_peak(release: Release, phase: str) -> int:
    """Returns the highest resident memory of a pod since the last call, in MiB."""
    peaks = []
    for pod in release.pods():
        assert not pod.restarts, f"{pod.name} has crashed"
        process = Path(f"/proc/{pod.container.pid()}")
        peaks.append(int(re.findall(r"VmHWM:\s*(\d+)", (process / "status").read_text())[0]) >> 10)
        (process / "clear_refs").write_text("5")
    print(f"    {phase}: peaks of {peaks} MiB, with a limit of {LIMIT_MIB} MiB")
    return max(peaks)


def memory(release: Release) -> None:
    """Peak memory under heavy load; runs only if it is named, and needs a release build"""
    resources = {"limits": {"memory": f"{LIMIT_MIB}Mi"}}
    release.install(master={"resources": resources}, config={"eviction-policy": "allkeys-lru", "keep-history": "0"})
    peaks = []
    with load(release, 1000, clients=4):
        time.sleep(PHASE_S)
        peaks.append(report_peak(release, "a full cache"))
        paused = release.pods()[1].container.pid()
        os.kill(paused, signal.SIGSTOP)
        time.sleep(PHASE_S)
        os.kill(paused, signal.SIGCONT)
        time.sleep(PHASE_S)
        peaks.append(report_peak(release, "a pod falls behind"))
        release.lose_volumes(2)
        time.sleep(2 * PHASE_S)
    release.await_members(3)
    peaks.append(report_peak(release, "a pod is copied"))
    with load(release, LARGE_SIZE, clients=8):
        time.sleep(PHASE_S)
    peaks.append(report_peak(release, "large values"))
    unfinished = encode("SET", "key", "x" * LARGE_SIZE)[:-10]
    with load(release, 1000, clients=1), ExitStack() as connections:
        for pod in release.pods() * IDLE_CLIENTS:
            with suppress(OSError):
                connection = connections.enter_context(PodConnection(pod))
                connection.call("AUTH", release.secret())
                connection.link.sendall(random.choice([unfinished, encode("MGET", *range(100, 2100)) * 4]))
        time.sleep(PHASE_S)
    peaks.append(report_peak(release, "clients that stall"))
    assert max(peaks) < LIMIT_MIB, "a pod would have been killed"
