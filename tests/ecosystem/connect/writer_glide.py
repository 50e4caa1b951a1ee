"""Appends numbers to a list, or to LISTS of them in turn, with GLIDE, and goes on after errors."""

from __future__ import annotations

import os
import sys
import time

from example import client
from glide_sync import GlideError

NUMBERS_MAX = 10_000
INTERVAL_SECONDS = 0.04
KEY, LISTS = os.environ["KEY"], int(os.environ.get("LISTS", 0))

for number in range(NUMBERS_MAX):
    try:
        client.rpush(f"{KEY}:{number % LISTS}" if LISTS else KEY, [str(number)])
        print("acknowledged", number, flush=True)
    except GlideError as error:
        print(repr(error), file=sys.stderr)
    time.sleep(INTERVAL_SECONDS)
