"""An upgrade of the Debian package restarts a node only if the program accepts its settings.

The script runs with its files in a temporary folder, and with stand-ins for systemd. `package` uses the real one.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from nodes import DEPLOY, PATIENCE_S

# `systemctl show` prints the file that is named after the property.
STAND_INS = """
getent() { :; }
systemctl() { [ "$1" != show ] || cat "$4" 2>/dev/null || true; }
deb_systemd_invoke() { touch restarted; [ ! -e fails-to-start ]; }
"""
FILE = "etc/quorate/quorate.toml"
SHIPPED = (DEPLOY / "quorate.toml").read_text()


def upgrade(program: str, files: dict[str, str], **variables: str) -> tuple[int, bool, str]:
    """Returns the exit code, whether the node was restarted, and the messages."""
    with tempfile.TemporaryDirectory() as folder:
        script = (DEPLOY / "debian/postinst").read_text().replace("deb-systemd-invoke", "deb_systemd_invoke")
        for path in ("/etc/", "/run/", "/var/"):
            script = script.replace(path, folder + path)
        script = script.replace("/usr/bin/quorate config", f"{program} config")
        for path in ("etc/quorate", "run/systemd/system"):
            Path(folder, path).mkdir(parents=True)
        for name, text in files.items():
            Path(folder, name).write_text(text)
        command = ["sh", "-c", STAND_INS + script, "postinst", "configure", "0.4.0-1"]
        done = subprocess.run(
            command, cwd=folder, env=os.environ | variables, capture_output=True, text=True, timeout=PATIENCE_S
        )
        assert all(Path(folder, name).read_text() == text for name, text in files.items()), "a file has changed"
        return done.returncode, Path(folder, "restarted").exists(), done.stderr


def with_flags(flags: str) -> dict[str, str]:
    start = f"/usr/bin/quorate --config {FILE} {flags}"
    return {FILE: SHIPPED, "ExecStart": f"{{ path=/usr/bin/quorate ; argv[]={start} ; ignore_errors=no ; pid=7 }}\n"}


def with_variables(text: str) -> dict[str, str]:
    return {FILE: SHIPPED, "EnvironmentFiles": "none (ignore_errors=yes)\ns3.env (ignore_errors=yes)\n", "s3.env": text}


def main(program: str) -> None:
    refused = [
        # The last release has written the first two by itself.
        ("like-redis", {FILE: f"{SHIPPED}like-redis = true\n"}),
        ("strong-databases", {FILE: f'{SHIPPED}#like-redis = true\nstrong-databases = "auto"\n'}),
        ("eviction-policy", {FILE: f'{SHIPPED}max-memory-policy = "allkeys-lru"\n'}),
        ("max-memroy", {FILE: f"{SHIPPED}max-memroy = 1\n"}),
        ("sentinel-replicas", with_flags("--sentinel-replicas")),
        ("restore-if-empty", with_variables("AWS_REGION=eu-west-1\nQUORATE_RESTORE_IF_EMPTY=true")),
        ("like-redis", {FILE: SHIPPED, "Environment": '"OTHER=two words" QUORATE_LIKE_REDIS=false\n'}),
        ("quorate.toml", {"ActiveState": "active\n"}),
    ]
    for name, files in refused:
        code, has_restarted, said = upgrade(program, files)
        reason, _, advice = said.partition("quorate was not restarted")
        assert (code, has_restarted) == (1, False) and "dpkg --configure quorate" in advice, (files, said)
        assert name in reason.lower().replace("_", "-"), said
    accepted = [
        {FILE: SHIPPED},
        {},
        with_flags("--max-clients 77"),
        with_variables('# QUORATE_LIKE_REDIS=true\n QUORATE_MAX_CLIENTS = "77" \nAWS_REGION=$(touch fails-to-start)\n'),
    ]
    for files in accepted:
        # The service does not get the variables of the operator's shell.
        assert (result := upgrade(program, files, QUORATE_LIKE_REDIS="true"))[:2] == (0, True), (files, result)
    assert upgrade(program, {FILE: SHIPPED, "fails-to-start": ""})[:2] == (1, True)
    print(f"ok  postinst refuses {len(refused)} wrong settings, and restarts a node with {len(accepted)} right ones")


main(os.path.abspath(sys.argv[1]))
