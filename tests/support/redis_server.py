"""Finds a Redis that is recent enough to be a replica of quorate with all data types."""

import os
import re
import shutil
import subprocess

from .skip import skip

VERSION_MIN = 8


def recent_redis() -> str | None:
    """The path of $QUORATE_REDIS_SERVER, or else of `redis-server`. Reports a skip if it is missing or too old."""
    if path := shutil.which(os.environ.get("QUORATE_REDIS_SERVER", "redis-server")):
        found = re.match(r"Redis server v=(\d+)", subprocess.check_output([path, "--version"], text=True))
        if found and int(found[1]) >= VERSION_MIN:
            return os.path.abspath(path)
    skip(f"QUORATE_REDIS_SERVER does not name Redis {VERSION_MIN} or newer")
    return None
