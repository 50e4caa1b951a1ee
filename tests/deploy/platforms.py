"""What Compose and Kubernetes make of the files in src/deploy: containers, volumes, names and probes.

A key that is neither replayed nor listed as without effect here is an error, so a change of the files is noticed.
"""

import json
import os
import re
import shutil
from abc import ABC, abstractmethod
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import yaml
from containers import Container, Engine, Mount, Spec
from nodes import DEPLOY, PATIENCE_S, run

Yaml = dict[str, Any]
Address = tuple[str, int]
SENTINEL_PORTS = (26379, 26380, 26381)


def only(part: Yaml, replayed: str, ignored: str = "") -> Yaml:
    unknown = set(part) - {*replayed.split(), *ignored.split()}
    assert not unknown, f"the replay does not know {unknown}"
    return part


class Image:
    """What the container file sets."""

    def __init__(self) -> None:
        text = (DEPLOY / "Containerfile").read_text().replace("\\\n", "")
        stage = dict(re.findall(r"(?m)^([A-Z]+) (.*)", text))
        self.environment: dict[str, str] = dict(pair.split("=", 1) for pair in stage["ENV"].split())
        self.user, self.group = map(int, stage["USER"].split(":"))
        self.entrypoint: list[str] = json.loads(stage["ENTRYPOINT"])
        self.arguments: list[str] = json.loads(stage["CMD"])
        self.volume: str = stage["VOLUME"]
        self.health_check: list[str] = json.loads(stage["HEALTHCHECK"].split(" CMD ")[1])

    def command(self, entrypoint: list[str] | None, arguments: list[str] | None) -> list[str]:
        return (entrypoint or self.entrypoint) + (arguments or ([] if entrypoint else self.arguments))


class Platform(ABC):
    """Nodes are known by the names of their containers."""

    nodes: list[str]
    grace_s: int
    # The name and the port that clients are given.
    service: tuple[str, int]
    # How long an old answer of DNS may be kept, and how long a node runs on before it gets SIGTERM.
    name_cache_s = 0
    stop_delay_s = 0
    # A node is started only when those before it are ready.
    starts_in_order = False
    # A node has its name in DNS before it is ready.
    names_unready = True

    def __init__(self, engine: Engine) -> None:
        self.engine, self.image = engine, Image()
        self.volumes = engine.place / "volumes"
        self.volumes.mkdir()

    @abstractmethod
    def prepare(self) -> Path:
        """Runs what precedes the nodes at each `up` or `apply`. Returns the folder with secret and password."""

    @abstractmethod
    def spec(self, node: str) -> Spec:
        """Also makes the volumes that are missing."""

    @abstractmethod
    def dns_name(self, node: str) -> str: ...

    @abstractmethod
    def routes(self, node: str) -> dict[Address, int]:
        """The addresses at which clients reach this node, and the port of its container to which each leads."""

    def sentinel(self, node: str) -> Address:
        """The address that the manual gives to clients in Sentinel mode."""
        (address,) = (address for address in self.routes(node) if address[1] in SENTINEL_PORTS)
        return address

    @abstractmethod
    def is_ready(self, container: Container) -> bool: ...

    @abstractmethod
    def is_alive(self, container: Container) -> bool:
        """Whether the platform's liveness check would leave the node running."""


class Compose(Platform):
    def __init__(self, engine: Engine) -> None:
        super().__init__(engine)
        self.file: Yaml = yaml.safe_load((DEPLOY / "compose.yaml").read_text())
        self.services: Yaml = self.file["services"]
        assert "$" not in json.dumps(self.services), "the replay does not interpolate"
        self.nodes = [name for name, service in self.services.items() if "ports" in service]
        first = self.services[self.nodes[0]]
        self.grace_s = int(first["stop_grace_period"].removesuffix("s"))
        self.service = (first["networks"]["default"]["aliases"][0], int(first["ports"][0].split(":")[-1]))
        published = [port.split(":") for node in self.nodes for port in self.services[node]["ports"]]
        assert all(host == "127.0.0.1" for host, *_ in published), "only this machine reaches the ports"
        assert len({port for _, port, _ in published}) == len(published)

    def prepare(self) -> Path:
        for name, wanted in self.services[self.nodes[0]]["depends_on"].items():
            assert wanted == {"condition": "service_completed_successfully"}
            assert self.engine.start(self.spec(name)).process.wait(PATIENCE_S) == 0
        return self.volumes / "secrets"

    def spec(self, node: str) -> Spec:
        service = only(
            self.services[node],
            "entrypoint command environment volumes read_only cap_drop security_opt depends_on healthcheck "
            "stop_grace_period ports networks",
            ignored="image build pull_policy restart network_mode",
        )
        return Spec(
            name=node,
            command=self.image.command(service.get("entrypoint"), service.get("command")),
            environment=self.image.environment | service.get("environment", {}),
            user=self.image.user,
            groups=[self.image.group],
            is_read_only=service.get("read_only", False),
            is_confined=service["cap_drop"] == ["ALL"] and "no-new-privileges:true" in service["security_opt"],
            mounts=[self.mount(*volume.split(":")) for volume in service["volumes"]],
            resolver_options="options ndots:0\n",
        )

    def mount(self, name: str, target: str, mode: str = "rw") -> Mount:
        assert name in self.file["volumes"], name
        volume = self.volumes / name
        if not volume.exists():
            volume.mkdir()
            if target == self.image.volume:
                os.chown(volume, self.image.user, self.image.group)
                volume.chmod(0o750)
        return Mount(volume, target, mode == "ro")

    def dns_name(self, node: str) -> str:
        return node

    def routes(self, node: str) -> dict[Address, int]:
        published = (port.split(":") for port in self.services[node]["ports"])
        return {(host, int(outer)): int(inner) for host, outer, inner in published}

    def is_ready(self, container: Container) -> bool:
        kind, *command = self.services[container.spec.name]["healthcheck"]["test"]
        assert (kind, command[0]) == ("CMD", "quorate"), "the image has no other command"
        return container.execute(*command).returncode == 0

    def is_alive(self, container: Container) -> bool:
        return container.execute(*self.image.health_check).returncode == 0


class Kubernetes(Platform):
    NAMESPACE = "shop"
    # As kubeadm configures CoreDNS.
    name_cache_s = 30

    def __init__(self, engine: Engine) -> None:
        super().__init__(engine)
        documents = yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text())
        objects = {(one["kind"], one["metadata"]["name"]): one["spec"] for one in documents}
        self.set = only(
            objects["StatefulSet", "quorate"],
            "serviceName replicas podManagementPolicy selector template volumeClaimTemplates",
        )
        self.pod = only(
            self.set["template"]["spec"],
            "containers volumes securityContext terminationGracePeriodSeconds enableServiceLinks",
            ignored="automountServiceAccountToken topologySpreadConstraints",
        )
        (container,) = self.pod["containers"]
        self.container = only(
            container,
            "command args env ports livenessProbe readinessProbe lifecycle securityContext volumeMounts",
            ignored="name image resources",
        )
        self.ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        self.nodes = [f"quorate-{number}" for number in range(self.set["replicas"])]
        self.stop_delay_s = only(container["lifecycle"], "preStop")["preStop"]["sleep"]["seconds"]
        self.grace_s = self.pod["terminationGracePeriodSeconds"] - self.stop_delay_s
        self.starts_in_order = self.set.get("podManagementPolicy") != "Parallel"
        clients, headless = objects["Service", "quorate"], objects["Service", self.set["serviceName"]]
        self.names_unready = headless.get("publishNotReadyAddresses", False)
        self.service = (f"quorate.{self.NAMESPACE}.svc", self.ports[clients["ports"][0]["targetPort"]])
        budget, labels = objects["PodDisruptionBudget", "quorate"], self.set["template"]["metadata"]["labels"]
        assert clients["selector"] == headless["selector"] == budget["selector"]["matchLabels"] == labels
        assert all(self.ports[port["targetPort"]] == port["port"] for port in clients["ports"] + headless["ports"])
        assert headless["clusterIP"] == "None" and self.pod["enableServiceLinks"] is False
        assert 0 < budget["maxUnavailable"] < len(self.nodes) / 2, "a drain leaves a majority"

    def prepare(self) -> Path:
        if not (self.volumes / "secrets").exists():
            self.project({"cluster.secret": run(self.engine.program, "secret"), "client.password": "sesame\n"})
        return self.volumes / "secrets"

    def project(self, files: dict[str, str]) -> None:
        """Writes a secret as the kubelet does: links lead through `..data` to a folder that is replaced as a whole."""
        (volume,) = self.pod["volumes"]
        secret = only(volume["secret"], "defaultMode", ignored="secretName")
        group = self.pod["securityContext"].get("fsGroup")
        folder = self.volumes / volume["name"]
        old = list(folder.glob("..version-*"))
        new = folder / f"..version-{os.urandom(4).hex()}"
        new.mkdir(parents=True)
        for name, text in files.items():
            (new / name).write_text(text)
            (new / name).chmod(secret.get("defaultMode", 0o644) | (0o440 if group else 0))
            os.chown(new / name, 0, group or 0)
            with suppress(FileExistsError):
                (folder / name).symlink_to(f"..data/{name}")
        (folder / "..next").symlink_to(new.name)
        (folder / "..next").replace(folder / "..data")
        for version in old:
            shutil.rmtree(version)

    def spec(self, node: str) -> Spec:
        pod = only(
            self.pod["securityContext"],
            "runAsUser runAsGroup fsGroup",
            ignored="runAsNonRoot fsGroupChangePolicy seccompProfile",
        )
        own = only(self.container["securityContext"], "readOnlyRootFilesystem allowPrivilegeEscalation capabilities")
        domains = f"{self.NAMESPACE}.svc.cluster.local svc.cluster.local cluster.local"
        return Spec(
            name=node,
            command=self.image.command(self.container.get("command"), self.container.get("args")),
            environment=self.image.environment | self.variables(node),
            user=pod["runAsUser"],
            groups=[pod[key] for key in ("runAsGroup", "fsGroup") if key in pod],
            is_read_only=own.get("readOnlyRootFilesystem", False),
            is_confined=own["capabilities"] == {"drop": ["ALL"]} and not own["allowPrivilegeEscalation"],
            mounts=[self.mount(node, mount) for mount in self.container["volumeMounts"]],
            resolver_options=f"search {domains}\noptions ndots:5\n",
        )

    def variables(self, node: str) -> dict[str, str]:
        fields = {"metadata.name": node, "metadata.namespace": self.NAMESPACE}
        known: dict[str, str] = {}
        for one in self.container["env"]:
            value = one["value"] if "value" in one else fields[one["valueFrom"]["fieldRef"]["fieldPath"]]
            known[one["name"]] = re.sub(r"\$\((\w+)\)", lambda name: known[name[1]], value)
        return known

    def mount(self, node: str, mount: Yaml) -> Mount:
        name = only(mount, "name mountPath readOnly")["name"]
        if all(claim["metadata"]["name"] != name for claim in self.set["volumeClaimTemplates"]):
            return Mount(self.volumes / name, mount["mountPath"], True)
        volume = self.volumes / f"{name}-{node}"
        if not volume.exists():
            # A new ext4 file system, which belongs to root.
            (volume / "lost+found").mkdir(0o700, parents=True)
            if group := self.pod["securityContext"].get("fsGroup"):
                run("chgrp", "-R", group, volume)
                run("chmod", "-R", "g+rwxs", volume)
        return Mount(volume, mount["mountPath"], mount.get("readOnly", False))

    def dns_name(self, node: str) -> str:
        return f"{node}.{self.set['serviceName']}.{self.NAMESPACE}.svc.cluster.local"

    def routes(self, node: str) -> dict[Address, int]:
        # A headless service translates no ports.
        return {(self.dns_name(node).removesuffix(".cluster.local"), port): port for port in self.ports.values()}

    def probe(self, container: Container, kind: str) -> bool:
        request = self.container[kind]["httpGet"]
        http = HTTPConnection(container.address, self.ports[request["port"]], self.container[kind]["timeoutSeconds"])
        with suppress(OSError, HTTPException), closing(http):
            http.request("GET", request["path"], headers={"User-Agent": "kube-probe/1.34", "Connection": "close"})
            return 200 <= http.getresponse().status < 400
        return False

    def is_ready(self, container: Container) -> bool:
        return self.probe(container, "readinessProbe")

    def is_alive(self, container: Container) -> bool:
        return self.probe(container, "livenessProbe")
