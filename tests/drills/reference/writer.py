"""The application in Python for clients.py. `example.py` is its client, as the manual prints it."""

import sys
import time

from example import client
from redis.exceptions import RedisError

NUMBERS_MAX = 100_000
PAUSE_SECONDS = 0.1

for number in range(NUMBERS_MAX):
    key = f"{sys.argv[1]}:{number}"
    try:
        client.set(key, 1)
        print("acknowledged", key, time.time(), flush=True)
    except RedisError as error:
        print(time.strftime("%FT%T"), repr(error), file=sys.stderr, flush=True)
    time.sleep(PAUSE_SECONDS)
