"""The files of the package and the container agree with the program. `package` runs them."""

import json
import re
import sys
import tempfile
from pathlib import Path

from nodes import DEPLOY, run
from support.skip import installed


def check_configuration(program: str, place: Path) -> None:
    for name in ("cluster.secret", "client.password"):
        (place / name).touch(0o600)
    (place / "cluster.secret").write_text(run(program, "secret"))
    (place / "client.password").write_text("sesame\n")
    shipped = (DEPLOY / "quorate.toml").read_text()
    examples = re.sub(r"(?m)^#(?=\w)", "", shipped).replace("/var/log/", "/etc/").replace("/etc/quorate", str(place))
    for text in (shipped, re.sub(r"db(\d):9000", lambda db: f"localhost:{8999 + int(db[1])}", examples)):
        (place / "quorate.toml").write_text(text)
        run(program, "config", "--config", place / "quorate.toml")


def check_unit(program: str, place: Path) -> None:
    unit = (DEPLOY / "quorate.service").read_text()
    unit = unit.replace("/usr/bin/quorate", program).replace("/etc/quorate", str(DEPLOY))
    start, reload, _signal = (line.split() for line in re.findall(r"(?m)^Exec\w+=(.*)", unit))
    assert run(program, "config", *start[1:]) == run(*reload), "a reload checks what a start reads"
    if not installed("systemd-analyze"):
        return
    path = place / "quorate.service"
    path.write_text(unit)
    warnings = run("systemd-analyze", "verify", "--man=no", path)
    assert path.name not in warnings, warnings
    run("systemd-analyze", "security", "--offline=true", "--threshold=20", path)


def check_container(program: str) -> None:
    variables = re.findall(r"QUORATE_\w+=\S+", (DEPLOY / "Containerfile").read_text())
    variables.remove("QUORATE_IN_IMAGE=yes")
    settings = json.loads(run("env", "QUORATE_LOG=off", *variables, program, "config", "--trust-network", "--json"))
    origins = [setting["origin"] for setting in settings.values()]
    assert variables and all(f"variable {one.split('=')[0]}" in origins for one in variables), variables


def check_manual(program: str, place: Path) -> None:
    run(program, "manual", place / "man")
    for name, flag in (("quorate", "--max-memory"), ("quorate-backup", "--from")):
        page = (place / f"man/{name}.1").read_text().replace("\\-", "-")
        assert flag in page and "Examples:" in page, name


with tempfile.TemporaryDirectory() as folder:
    check_configuration(sys.argv[1], Path(folder))
    check_unit(sys.argv[1], Path(folder))
    check_container(sys.argv[1])
    check_manual(sys.argv[1], Path(folder))
print("ok  configuration, unit, container file, man pages")
