"""Increments a counter and reads it back with the client of an example, and goes on after errors."""

import os
import sys
import time

from example import client
from glide_sync import GlideError

ROUNDS_MAX = 10_000
INTERVAL_SECONDS = 0.04
KEY = os.environ["KEY"]

for _ in range(ROUNDS_MAX):
    try:
        written = client.incr(KEY)
        print(f"wrote {written} read {int(client.get(KEY) or 0)}", flush=True)
    except GlideError as error:
        print(repr(error), file=sys.stderr)
    time.sleep(INTERVAL_SECONDS)
