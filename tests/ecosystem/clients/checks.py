"""Helpers for the checks in Python: each prints one line."""

import os
import re
import sys
import traceback

PORTS = [int(port) for port in os.environ["QUORATE_PORTS"].split()]


def check(name, body):
    try:
        body()
    except Exception as error:  # whatever it is, it is told
        print(f"FAILED {name}: {type(error).__name__}: {error}")
        traceback.print_exc()
    else:
        print(f"ok {name}")
    sys.stdout.flush()


def same(found, expected):
    assert found == expected, f"{found!r} is not {expected!r}"


def raises(kind, body, words=""):
    try:
        body()
    except kind as error:
        if re.search("unknown (sub)?command", str(error), re.I) and "unknown" not in words:
            raise
        assert words in str(error), f"{error} has no {words!r}"
    else:
        raise AssertionError(f"no {kind.__name__}")
