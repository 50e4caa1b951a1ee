"""The image, Compose, the chart and `redis-server` have the values of release 0.3.0 for all settings whose defaults
`--like-redis` changes. Otherwise an upgrade could begin to evict database 0. That release's program passes too.
"""

import json
import os
import re
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

from nodes import DEPLOY, run, wait
from support.skip import installed

NAMES = ("strong-databases", "max-memory-databases", "extended-redis-compatibility", "restore-if-empty")
IMAGE = dict(re.findall(r"(QUORATE_\w+)=(\S+)", (DEPLOY / "Containerfile").read_text()))


def effective(program: str, variables: dict[str, str], file: str = "") -> str:
    """Returns the values of `NAMES` in a container of the image that has these variables and this file."""
    # The others name files and hosts that only the container has.
    keys = (*NAMES, "like-redis", "archive")
    wanted = {"QUORATE_" + name.upper().replace("-", "_") for name in keys}
    lines = [line for line in file.splitlines() if line.partition("=")[0].strip() in keys]
    words = [f"{name}={value}" for name, value in (IMAGE | variables).items() if name in wanted]
    with tempfile.NamedTemporaryFile("w") as config:
        print(*lines, sep="\n", file=config, flush=True)
        shown = run("env", "QUORATE_LOG=off", *words, program, "config", "9000", "--config", config.name, "--json")
    return " ".join(json.loads(shown)[name]["value"] for name in NAMES)


def of_manifest(program: str, manifest: str) -> str:
    variables = dict(re.findall(r'name: (QUORATE_\w+)\n\s+value: "?([^"\n]*)', manifest))
    file = re.search(r"(?m)^  quorate.toml: \|-?\n((?:    .*\n|\n)*)", manifest)
    assert variables and file, manifest
    return effective(program, variables, file[1])


def check_containers(program: str) -> None:
    compose = dict(re.findall(r"(?m)^ +(QUORATE_\w+): (\S+)", (DEPLOY / "compose.yaml").read_text()))
    for variables in ({}, compose, compose | {"QUORATE_ARCHIVE": "/archive"}):
        assert effective(program, variables) == "auto 1,2 no false", variables
    assert of_manifest(program, (DEPLOY / "kubernetes.yaml").read_text()) == "auto 1,2 no false"


def check_chart(program: str) -> None:
    archive = "archive.url=s3://bucket/shop,archive.existingSecret=keys"
    for values, expected in {
        "": "auto 0,1,2 no false",
        archive: "auto 0,1,2 no true",
        f"{archive},archive.restore=false": "auto 0,1,2 no false",
    }.items():
        manifest = run("helm", "template", "shop", DEPLOY / "chart", "--kube-version=1.31.0", "--set", values)
        assert (found := of_manifest(program, manifest)) == expected, f"{values}: {found}"


def check_redis_server(program: str, place: Path, flags: list[str], restores: bool) -> None:
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    (place / "archive").mkdir()
    command = [program, "redis-server", "--port", str(port), "--bind", "127.0.0.1", "--archive", "archive", *flags]
    with (place / "log").open("w") as log:
        server = subprocess.Popen(command, cwd=place, stdout=log, stderr=log, env=os.environ | {"QUORATE_LOG": "info"})
    try:
        wait("the server", lambda: "Ready to accept" in (place / "log").read_text())
        ask = [program, "cli", "-p", port, "--raw"]
        assert "strong_databases:all" in run(*ask, "INFO", "strong")
        for name, value in {"maxmemory-databases": "0,1,2", "extended-redis-compatibility": "yes"}.items():
            assert run(*ask, "CONFIG", "GET", name).split() == [name, value]
        assert ("nothing is restored" in (place / "log").read_text()) == restores, flags
    finally:
        server.kill()
        server.wait()


check_containers(sys.argv[1])
if installed("helm"):
    check_chart(sys.argv[1])
CASES: list[tuple[list[str], bool]] = [([], False), (["--restore-if-empty"], True)]
if "--like-redis" in run(sys.argv[1], "--help"):
    CASES += [(["--like-redis"], True), (["--like-redis", "--restore-if-empty", "no"], False)]
for case in CASES:
    with tempfile.TemporaryDirectory() as folder:
        check_redis_server(sys.argv[1], Path(folder), *case)
print("ok  the defaults of the image, Compose, the chart and redis-server")
