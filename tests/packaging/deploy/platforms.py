"""What Compose makes of the files in src/deploy: containers, volumes, names and probes.

A key that is neither replayed nor listed as without effect here is an error, so a change of the files is noticed.
"""

import json
import re
from pathlib import Path
from typing import Any

import yaml
from containers import Container, Mount, Spec
from nodes import DEPLOY, PATIENCE_S
from runc import Runc

Yaml = dict[str, Any]
Address = tuple[str, int]
SENTINEL_PORTS = (26379, 26380, 26381)


def only(part: Yaml, replayed: str, ignored: str = "") -> Yaml:
    unknown = set(part) - {*replayed.split(), *ignored.split()}
    assert not unknown, f"the replay does not know {unknown}"
    return part


class Image:
    """What the container file sets, for the chart's test, which runs no real image."""

    def __init__(self) -> None:
        text = (DEPLOY / "Containerfile").read_text().replace("\\\n", "")
        stage = dict(re.findall(r"(?m)^([A-Z]+) (.*)", text))
        self.environment: dict[str, str] = dict(pair.split("=", 1) for pair in stage["ENV"].split())
        self.entrypoint: list[str] = json.loads(stage["ENTRYPOINT"])
        self.arguments: list[str] = json.loads(stage["CMD"])

    def command(self, entrypoint: list[str] | None, arguments: list[str] | None) -> list[str]:
        return (entrypoint or self.entrypoint) + (arguments or ([] if entrypoint else self.arguments))


class Compose:
    """Nodes are known by the names of their containers."""

    def __init__(self, engine: Runc) -> None:
        self.engine, self.image = engine, engine.image
        self.volumes = engine.place / "volumes"
        self.volumes.mkdir()
        self.file: Yaml = yaml.safe_load((DEPLOY / "compose.yaml").read_text())
        self.services: Yaml = self.file["services"]
        assert "$" not in json.dumps(self.services), "the replay does not interpolate"
        self.nodes = [name for name, service in self.services.items() if "ports" in service]
        first = self.services[self.nodes[0]]
        self.grace_s = int(first["stop_grace_period"].removesuffix("s"))
        self.service = (first["networks"]["default"]["aliases"][0], int(first["environment"]["QUORATE_SHARED_PORT"]))
        published = [port.split(":") for node in self.nodes for port in self.services[node]["ports"]]
        assert all(host == "127.0.0.1" for host, *_ in published), "only this machine reaches the ports"
        assert len({port for _, port, _ in published}) == len(published)

    def prepare(self) -> Path:
        """Runs what precedes the nodes at each `up`. Returns the folder with secret and password."""
        for name, wanted in self.services[self.nodes[0]]["depends_on"].items():
            assert wanted == {"condition": "service_completed_successfully"}
            assert self.engine.start(self.spec(name)).process.wait(PATIENCE_S) == 0
        return self.volumes / "secrets"

    def spec(self, node: str) -> Spec:
        service = only(
            self.services[node],
            "entrypoint command user environment volumes read_only cap_drop security_opt depends_on healthcheck "
            "stop_grace_period ports networks",
            ignored="image build pull_policy restart network_mode",
        )
        user, group = map(int, service["user"].split(":"))
        return Spec(
            name=node,
            command=self.image.command(service.get("entrypoint"), service.get("command")),
            environment=self.image.environment | service.get("environment", {}),
            user=user,
            groups=[group],
            is_read_only=service.get("read_only", False),
            is_confined=service["cap_drop"] == ["ALL"] and "no-new-privileges:true" in service["security_opt"],
            mounts=[self.mount(*volume.split(":")) for volume in service["volumes"]],
            resolver_options="options ndots:0\n",
        )

    def mount(self, name: str, target: str, mode: str = "rw") -> Mount:
        assert name in self.file["volumes"], name
        volume = self.volumes / name
        if not volume.exists():
            self.image.create_volume(volume, target)
        return Mount(volume, target, mode == "ro")

    def sentinel(self, node: str) -> Address:
        """The address that the manual gives to clients in Sentinel mode."""
        (address,) = (address for address in self.routes(node) if address[1] in SENTINEL_PORTS)
        return address

    def routes(self, node: str) -> dict[Address, int]:
        """The addresses at which clients reach this node, and the port of its container to which each leads."""
        published = (port.split(":") for port in self.services[node]["ports"])
        return {(host, int(outer)): int(inner) for host, outer, inner in published}

    def is_ready(self, container: Container) -> bool:
        kind, *command = self.services[container.spec.name]["healthcheck"]["test"]
        assert (kind, command[0]) == ("CMD", "quorate"), "the image has no other command"
        return container.execute(*command).returncode == 0

    def is_alive(self, container: Container) -> bool:
        return container.execute(*self.image.health_check()).returncode == 0
