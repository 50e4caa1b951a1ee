#!/usr/bin/env python3
"""The only way for a script to skip a check. Rust tests use `skip.rs`, which follows the same rule.

Shell scripts run `tests/support/skip.py REASON`.
"""

import os
import shutil
import sys


def skip(reason: str) -> None:
    """Reports that a check lacks a tool or a privilege. With FORBID_SKIPS=1, as in CI, the script fails."""
    if os.environ.get("FORBID_SKIPS") == "1":
        sys.exit(f"FAILED: {reason}, and FORBID_SKIPS=1 allows no test to skip")
    print(f"SKIPPED: {reason}", flush=True)


def installed(*programs: str) -> bool:
    """Whether all of these programs are installed. If not, this reports a skip."""
    missing = [program for program in programs if not shutil.which(program)]
    for program in missing:
        skip(f"{program} is not installed")
    return not missing


if __name__ == "__main__":
    skip(sys.argv[1])
