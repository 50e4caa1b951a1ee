"""Collects the results of checks. Each result is a line that begins with `ok` or `FAILED`."""

import os
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

TESTS = Path(__file__).resolve().parent.parent
TIMEOUT_SECONDS = 90


def run_checks(ports: list[int], *command: str | Path) -> list[str]:
    """Runs a program of checks against these nodes, and returns its results. Its child processes end with it."""
    modules = f"{TESTS / 'ecosystem' / 'clients'}:{TESTS}"
    ours = dict(QUORATE_PORTS=" ".join(map(str, ports)), PYTHONPATH=modules, PYTHONDONTWRITEBYTECODE="1")
    with tempfile.TemporaryFile("w+") as output:
        process = subprocess.Popen(command, env=os.environ | ours, stdout=output, stderr=output, start_new_session=True)
        try:
            with suppress(subprocess.TimeoutExpired):
                process.wait(TIMEOUT_SECONDS)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        output.seek(0)
        text = output.read()
    lines = [line for line in text.splitlines() if line.startswith(("ok ", "FAILED "))]
    if process.wait() or not lines:
        lines.append(f"FAILED {Path(command[-1]).name} ended with code {process.returncode} after {len(lines)} checks")
    if any(line.startswith("FAILED") for line in lines):
        print(text[-4000:], file=sys.stderr)
    return lines


def report(lines: list[str]) -> int:
    """Prints the results, and returns the exit code."""
    passed, failed = (sum(line.startswith(word) for line in lines) for word in ("ok", "FAILED"))
    print(*lines, f"{passed} passed, {failed} failed", sep="\n")
    return int(failed > 0 or passed == 0)
