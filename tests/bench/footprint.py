"""The memory and disk space of a cluster, in bytes. Every figure is the highest of its nodes."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path

from servers import Server, ask

MIB = 2**20


def highest(texts: list[str], name: str) -> int:
    return max(int(number) for text in texts for number in re.findall(rf"(?m)^{name}:\s*(\d+)", text))


def counted(server: Server) -> int:
    return highest([ask(port, "INFO", "memory") for port in server.ports], "mem_counted_for_evict")


def resident(server: Server, name: str) -> int:
    return 1024 * highest([Path(f"/proc/{one.pid}/status").read_text() for one in server.processes], name)


def files(server: Server, pattern: str) -> int:
    sizes = [0] * len(server.ports)
    for node in range(len(sizes)):
        for path in server.folder.glob(f"{node}/data/{pattern}"):
            with suppress(FileNotFoundError):
                sizes[node] += path.stat().st_size
    return max(sizes)
