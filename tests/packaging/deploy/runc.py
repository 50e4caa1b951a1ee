"""Real containers: runc runs the exported image, with the spec of `runc spec` and what Docker adds to that.

The network is that of `containers.py`, so no container reaches anything but the test and the other containers.
"""

import json
import os
import signal
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from containers import PATH, Container, Engine, Mount, Spec
from nodes import PATIENCE_S, run, wait

DOCKER_CAPABILITIES = [
    f"CAP_{name}"
    for name in "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE NET_RAW SETFCAP SETGID "
    "SETPCAP SETUID SYS_CHROOT".split()
]


@dataclass
class Image:
    """The files of an image, and its configuration."""

    root: Path
    config: dict[str, Any]

    @staticmethod
    def load(source: Path, place: Path) -> "Image":
        """Builds the context that build-static has prepared, or reads an OCI archive."""

        def buildah(*words: str | Path) -> str:
            storage = ["--root", place / "storage", "--runroot", place / "run", "--storage-driver", "vfs"]
            return subprocess.check_output(["buildah", *storage, *words], text=True).strip()

        if source.is_dir():
            name = buildah("build", "--quiet", "--isolation", "chroot", "--format", "docker", source)
        else:
            name = buildah("pull", "--quiet", f"oci-archive:{source}")
        config = json.loads(buildah("inspect", "--type", "image", name))["Docker"]["config"]
        assert not source.is_dir() or config["Healthcheck"]["Test"] == ["CMD", *Image.health_check()]
        return Image(Path(buildah("mount", buildah("from", "--pull-never", name))), config)

    @staticmethod
    def health_check() -> list[str]:
        """Returns the command that the manual names, because an OCI archive has no health check."""
        return ["quorate-healthcheck"]

    @property
    def environment(self) -> dict[str, str]:
        return dict(pair.split("=", 1) for pair in self.config["Env"])

    def command(self, entrypoint: list[str] | None, arguments: list[str] | None) -> list[str]:
        default = [] if entrypoint else self.config.get("Cmd") or []
        return (entrypoint or self.config["Entrypoint"]) + (arguments or default)

    def create_volume(self, path: Path, target: str) -> None:
        """As with Docker, a new volume gets the mode that the image has at its mount point."""
        path.mkdir()
        if (folder := self.root / target[1:]).is_dir():
            path.chmod(folder.stat().st_mode)


class Runc(Engine):
    def __init__(self, image: Image, place: Path) -> None:
        super().__init__(str(image.root / "usr/local/bin/quorate"), place)
        self.image = image

    def create(self, spec: Spec, label: str, address: str) -> Container:
        return RuncContainer(spec, label, address, self.place, self.image)

    def refusal(self, memory_max: int | None = None) -> str | None:
        """Returns why this machine runs no container, or none with this limit. The image has no part in the trial."""
        label, root = f"trial-{memory_max}", self.place / f"empty-{memory_max}"
        root.mkdir()
        for name in ("bin", "lib", "lib64"):
            (root / name).symlink_to(f"usr/{name}")
        spec = Spec(label, ["true"], {"PATH": PATH}, 0, [0], False, False, [Mount(Path("/usr"), "/usr", True)])
        spec.memory_max = memory_max
        trial = RuncContainer(spec, label, "192.0.2.1", self.place, Image(root, {"WorkingDir": "/"}))
        run("ip", "netns", "add", label)
        trial.start(self.program)
        return trial.log.read_text().strip() if trial.process.wait(PATIENCE_S) else None

    def remove_all(self) -> None:
        """Ends the containers, so that runc removes their control groups."""
        for container in self.started:
            if isinstance(container, RuncContainer) and not container.has_ended():
                subprocess.run([*container.runc, "delete", "--force", container.name], timeout=PATIENCE_S)


class RuncContainer(Container):
    def __init__(self, spec: Spec, label: str, address: str, place: Path, image: Image) -> None:
        super().__init__(spec, label, address, place)
        self.image, self.bundle = image, place / f"{label}.bundle"
        # The name is also that of its control group, which other runs on this machine must not share.
        self.name = f"quorate-test-{os.urandom(6).hex()}"
        self.runc = ["runc", "--root", str(place / "runc")]

    def start(self, _program: str) -> None:
        self.bundle.mkdir()
        run("cp", "--archive", "--link", self.image.root, self.root)
        run("runc", "spec", "--bundle", self.bundle)
        path = self.bundle / "config.json"
        path.write_text(json.dumps(self.configure(json.loads(path.read_text()))))
        with self.log.open("w") as log:
            words = [*self.runc, "run", "--bundle", str(self.bundle), self.name]
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait(f"{self.label} is created", lambda: self.has_ended() or self.state().get("status") == "running")

    def configure(self, config: dict[str, Any]) -> dict[str, Any]:
        spec, capabilities = self.spec, [] if self.spec.is_confined else DOCKER_CAPABILITIES
        sets = ["bounding"] if spec.user else ["bounding", "effective", "permitted"]
        config["process"] = {
            "args": spec.command,
            "cwd": self.image.config["WorkingDir"],
            "env": [f"{name}={value}" for name, value in spec.environment.items()],
            "user": {"uid": spec.user, "gid": spec.groups[0]},
            "capabilities": dict.fromkeys(sets, capabilities),
            "noNewPrivileges": spec.is_confined,
        }
        config |= {"hostname": spec.name, "root": {"path": str(self.root), "readonly": spec.is_read_only}}
        self.write_resolver_files(self.bundle)
        resolver = [Mount(self.bundle / name, f"/etc/{name}", True) for name in ("hosts", "resolv.conf")]
        for mount in (*resolver, *spec.mounts):
            options = ["bind", "ro" if mount.is_read_only else "rw"]
            config["mounts"].append({"destination": mount.target, "source": str(mount.source), "options": options})
        for namespace in config["linux"]["namespaces"]:
            if namespace["type"] == "network":
                namespace["path"] = f"/run/netns/{self.label}"
        if spec.memory_max:
            config["linux"]["resources"]["memory"] = {"limit": spec.memory_max, "swap": spec.memory_max}
        return config

    def state(self) -> dict[str, Any]:
        done = subprocess.run([*self.runc, "state", self.name], capture_output=True, timeout=PATIENCE_S)
        return dict(json.loads(done.stdout or "{}"))

    def pid(self) -> int:
        return int(self.state()["pid"])

    def execute(self, *command: str) -> subprocess.CompletedProcess[str]:
        words = [*self.runc, "exec", self.name, *command]
        return subprocess.run(words, input="", capture_output=True, text=True, timeout=PATIENCE_S)

    def end(self, how: signal.Signals, grace_s: float = PATIENCE_S) -> int:
        run(*self.runc, "kill", self.name, how.name)
        return self.process.wait(grace_s)
