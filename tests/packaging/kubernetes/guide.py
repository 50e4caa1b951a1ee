"""Runs the blocks of docs/operate/kubernetes.md exactly as they are printed."""

import os
import re
import subprocess
import textwrap
from typing import Any

import yaml
from nodes import ROOT
from releases import PATIENCE_S, Failed, Release

TEXT = (ROOT / "docs/operate/kubernetes.md").read_text()
BLOCK = r"(?ms)^ *```(\w+)\n(.*?)^ *```"
# Each block of values begins with the name of its file.
FILES = {text.split()[1]: text for kind, text in re.findall(BLOCK, TEXT) if kind == "yaml"}
# No kubelet listens for the API server, so this function does the work of `kubectl exec`.
PRELUDE = """
kubectl() {
    [[ $* =~ ^(--context\\ ([a-z]+)\\ )?exec\\ ([a-z0-9-]+)\\ -- ]] || { command kubectl "$@"; return; }
    while [ "$1" != -- ]; do shift; done
    sh "../exec-${BASH_REMATCH[2]:-$NAMESPACE}-${BASH_REMATCH[3]}" "${@:2}"
}
"""


def commands(heading: str) -> list[str]:
    """Returns the blocks of commands between this heading and the next one."""
    section = re.split(r"(?m)^##+ ", TEXT.split(f"## {heading}\n")[1])[0]
    return [textwrap.dedent(text) for kind, text in re.findall(BLOCK, section) if kind == "sh"]


def values(name: str) -> dict[str, Any]:
    return dict(yaml.safe_load(FILES[name]))


class Shell:
    """An operator's shell in a clone of the repository. The current context is that of one release."""

    def __init__(self, release: Release) -> None:
        self.folder = release.kubelet.engine.place / f"shell-{release.namespace}"
        self.folder.mkdir()
        (self.folder / "src").symlink_to(ROOT / "src")
        for name, text in FILES.items():
            (self.folder / name).write_text(text)
        (self.folder / "context").write_text(f"current-context: {release.namespace}")
        contexts = f"{self.folder}/context:{os.environ['KUBECONFIG']}"
        self.variables = os.environ | {"KUBECONFIG": contexts, "NAMESPACE": release.namespace}

    def run(self, block: str) -> str:
        command, limit_s = ["bash", "-euo", "pipefail", "-c", PRELUDE + block], 2 * PATIENCE_S
        done = subprocess.run(
            command, cwd=self.folder, env=self.variables, capture_output=True, text=True, timeout=limit_s
        )
        if done.returncode:
            raise Failed(f"{block}\n{done.stdout}{done.stderr}")
        return done.stdout
