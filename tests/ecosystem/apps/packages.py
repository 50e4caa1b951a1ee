"""Installs the pinned packages of the applications below `target`, once."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
INSTALLED = ROOT / "target" / "apps"
INSTALL_SECONDS = 300
NODE_VERSION_MIN = 26
GO_REDIS = "github.com/redis/go-redis/v9@v9.22.0"


class Missing(Exception):
    """A tool or package is not there, and could not be installed."""


def install(*command: object) -> None:
    words = [str(word) for word in command]
    try:
        done = subprocess.run(words, capture_output=True, text=True, timeout=INSTALL_SECONDS)
    except subprocess.TimeoutExpired as error:
        raise Missing(str(error)) from error
    if done.returncode:
        raise Missing(f"`{' '.join(words)}` failed:\n{(done.stdout + done.stderr)[-1000:]}")


def is_current(folder: Path, pins: Path) -> bool:
    mark = folder / "installed"
    return mark.is_file() and mark.read_bytes() == pins.read_bytes()


def node_version(package: str) -> str:
    return str(json.loads((HERE / "package.json").read_text())["dependencies"][package])


def for_node(place: Path, *scripts: Path) -> None:
    """Copies scripts into a folder in which they find the packages of `package.json`."""
    if not (shutil.which("node") and shutil.which("npm")):
        raise Missing(f"Node.js {NODE_VERSION_MIN} or newer and npm are needed, and are not in PATH")
    found = subprocess.check_output(["node", "-p", "process.versions.node"], text=True).strip()
    if int(found.split(".")[0]) < NODE_VERSION_MIN:
        raise Missing(f"Node.js {NODE_VERSION_MIN} or newer is needed, and PATH has {found}")
    folder, pins = INSTALLED / "node", HERE / "package.json"
    if not is_current(folder, pins):
        print(f"installing packages with npm into {folder}", file=sys.stderr)
        folder.mkdir(parents=True, exist_ok=True)
        shutil.copy(pins, folder)
        install("npm", "install", "--prefix", folder, "--no-audit", "--no-fund", "--ignore-scripts")
        shutil.copy(pins, folder / "installed")
    (place / "node_modules").symlink_to(folder / "node_modules")
    for script in scripts:
        shutil.copy(script, place)


def build_go(place: Path) -> Path:
    """Builds the sources in a folder, with go-redis."""
    for words in (["mod", "init", "program"], ["get", GO_REDIS], ["build"]):
        install("go", "-C", place, *words)
    return place / "program"


def python(name: str = "python", pins: Path = HERE / "requirements.txt", interpreter: str = sys.executable) -> Path:
    """Returns a Python interpreter that has the packages of a file of requirements. Each file needs its own name."""
    folder = INSTALLED / name
    if not is_current(folder, pins):
        print(f"installing packages with pip into {folder}", file=sys.stderr)
        install(interpreter, "-m", "venv", folder)
        install(folder / "bin" / "pip", "install", "-q", "--no-compile", "-r", pins)
        shutil.copy(pins, folder / "installed")
    return folder / "bin" / "python"
