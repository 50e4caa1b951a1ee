"""Draws the README's picture of BullMQ's jobs a second on each backend."""

from __future__ import annotations

from dataclasses import dataclass
from html import escape

# In pixels.
WIDTH, LEFT, TOP, ROW, BAR, COLUMN, LONGEST = 800, 250, 84, 44, 22, 275, 205
KEPT, LOST, INK, FAINT = "#3b78b5", "#d1342f", "#1f2328", "#6e7781"
PHASES = "added per second", "completed per second"


@dataclass(frozen=True)
class Backend:
    name: str
    keeps_jobs: bool
    rates: list[float]


def text(x: float, y: float, words: str, colour: str = INK, more: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" fill="{colour}"{more}>{escape(words)}</text>'


def picture(backends: list[Backend]) -> str:
    bold, most = ' font-weight="bold"', max(rate for backend in backends for rate in backend.rates)
    parts = [
        text(12, 26, "BullMQ jobs on three servers", more=bold + ' font-size="16"'),
        text(12, 46, "Every server syncs every write. All share two cores with the client.", FAINT),
        *(text(LEFT + at * COLUMN, TOP - 10, phase, more=bold) for at, phase in enumerate(PHASES)),
    ]
    for row, backend in enumerate(backends):
        top, colour = TOP + row * ROW, KEPT if backend.keeps_jobs else LOST
        mark = "keeps every job in a failover" if backend.keeps_jobs else "can lose jobs in a failover"
        parts += [text(12, top + 9, backend.name, more=bold), text(12, top + 24, mark, colour)]
        for at, rate in enumerate(backend.rates):
            left, width = LEFT + at * COLUMN, rate / most * LONGEST
            parts.append(f'<rect x="{left}" y="{top}" width="{width:.0f}" height="{BAR}" fill="{colour}"/>')
            parts.append(text(left + width + 6, top + 15, f"{round(rate, -1):,.0f}"))
    height, style = TOP + len(backends) * ROW, 'font-family="sans-serif" font-size="12"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" {style}>'
    return "\n".join([head, f'<rect width="{WIDTH}" height="{height}" fill="#fff"/>', *parts, "</svg>\n"])
