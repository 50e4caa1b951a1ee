"""Plays the kubelet, storage driver, name server and load balancers. A pod is a process in namespaces of its own.

An image whose tag is an earlier version runs the program of the last release. Limits of resources are not enforced.
A load balancer has the name SERVICE.NAMESPACE.example. Each of the REGIONS knows only its own names besides those.
"""

import base64
import os
import random
import re
import shlex
import shutil
import signal
import subprocess
import threading
import time
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from containers import NETWORK, Container, Engine, Mount, NameServer, Spec
from control_plane import ControlPlane, Object, key_of
from nodes import run, wait
from platforms import Image, only
from proxy import Proxy

TICK_S = 0.1
RESTART_DELAY_S = 2
# Real clusters take about 30 s and 60 s. These times are shorter, but still differ from pod to pod, and are longer
# than a request waits for a leader.
NAME_CACHE_S = 3
VOLUME_SYNC_S = 3
REGIONS = {"main", "far"}
EARLIER_IMAGE = re.compile(r".*:0\.[0-4]\.\d+")
ZONE = "topology.kubernetes.io/zone"


class NotYet(Exception):
    """A pod needs a secret or a ConfigMap that does not exist."""


class Kubelet:
    def __init__(self, api: ControlPlane, engine: Engine, last_release: str) -> None:
        self.api, self.engine, self.engine_lock = api, engine, threading.Lock()
        self.last_release = last_release
        self.running: dict[tuple[str, str], Pod] = {}
        self.names: dict[tuple[str, str], tuple[float, str | None]] = {}
        self.free_addresses = (f"{NETWORK}.{number}" for number in range(2, 255))
        self.namespaces: dict[str, str] = {}
        self.secrets, self.config_maps = api.watch("secrets"), api.watch("configmaps")
        self.slices = api.watch("/apis/discovery.k8s.io/v1/endpointslices")
        self.proxy = Proxy(self.slices)
        api.watch("services", self.balance, self.balance)
        self.claims = api.watch("persistentvolumeclaims", self.provision)
        self.pods = api.watch("pods", lambda pod: Pod(self, pod).start())
        NameServer(self.find)

    def provision(self, claim: Object) -> None:
        uid = claim["metadata"]["uid"]
        # A new ext4 file system, which belongs to root.
        (self.engine.place / uid / "lost+found").mkdir(0o700, parents=True)
        spec = {
            "capacity": claim["spec"]["resources"]["requests"],
            "accessModes": claim["spec"]["accessModes"],
            "hostPath": {"path": f"/{uid}"},
            "claimRef": {field: claim["metadata"][field] for field in ("namespace", "name", "uid")},
        }
        self.api.call("POST", "persistentvolumes", {"metadata": {"name": uid}, "spec": spec})

    def balance(self, service: Object) -> None:
        self.proxy.add(service)
        if service["spec"]["type"] == "LoadBalancer" and not service["status"]["loadBalancer"]:
            namespace, name = key_of(service)
            status = {"loadBalancer": {"ingress": [{"hostname": f"{name}.{namespace}.example"}]}}
            self.api.call("PATCH", f"namespaces/{namespace}/services/{name}/status", {"status": status})

    def find(self, asker: str, name: str) -> str | None:
        if not (parts := re.fullmatch(r"(?:([^.]+)\.)?([^.]+)\.([^.]+)\.(svc\.cluster\.local|example)", name)):
            return None
        host, service, namespace, domain = parts.groups()
        if domain != "example" and namespace in REGIONS and self.namespaces.get(asker, namespace) != namespace:
            return None
        if not host and (namespace, service) in self.proxy.addresses:
            return self.proxy.addresses[namespace, service]
        addresses = [
            endpoint["addresses"][0]
            for (space, _), one in list(self.slices.items())
            if (space, one["metadata"]["labels"]["kubernetes.io/service-name"]) == (namespace, service)
            for endpoint in one["endpoints"] or []
            if endpoint["conditions"]["ready"] and host in (None, endpoint.get("hostname"))
        ]
        until, address = self.names.get((asker, name), (0, None))
        if not host or until < time.monotonic():
            address = random.choice(addresses or [None])
            self.names[asker, name] = time.monotonic() + NAME_CACHE_S, address
        return address

    def read(self, namespace: str, source: Object) -> dict[str, bytes]:
        """Returns the files of a volume, or of one source of a projected volume."""
        if "projected" in source:
            parts = [self.read(namespace, part) for part in source["projected"]["sources"]]
            return {name: content for part in parts for name, content in part.items()}
        if "secret" in source:
            wanted, objects, decode = source["secret"], self.secrets, base64.b64decode
        else:
            wanted, objects, decode = source["configMap"], self.config_maps, str.encode
        data = objects.get((namespace, wanted.get("name") or wanted["secretName"]), {}).get("data", {})
        keys = {item["path"]: item["key"] for item in wanted.get("items", [])} or {key: key for key in data}
        if not wanted.get("optional") and not (data and set(keys.values()) <= set(data)):
            raise NotYet
        return {path: decode(data[key]) for path, key in keys.items() if key in data}


class Pod(threading.Thread):
    """The life of one pod, from its creation to its deletion."""

    container: Container

    def __init__(self, kubelet: Kubelet, pod: Object) -> None:
        super().__init__(daemon=True, name=pod["metadata"]["name"])
        self.kubelet, self.key, self.uid = kubelet, key_of(pod), pod["metadata"]["uid"]
        self.namespace, self.spec = self.key[0], pod["spec"]
        self.zone = pod["metadata"].get("labels", {}).get(ZONE, "")
        self.path = f"namespaces/{self.namespace}/pods/{self.name}"
        (declared,) = self.spec["containers"]
        self.declared = only(
            declared,
            "image command args env envFrom ports readinessProbe livenessProbe lifecycle securityContext volumeMounts",
            ignored="name imagePullPolicy resources terminationMessagePath terminationMessagePolicy",
        )
        assert self.spec["enableServiceLinks"] is False
        self.ports = {port["name"]: port["containerPort"] for port in declared.get("ports", [])}
        self.address: str | None = None
        self.is_ready, self.restarts = False, 0
        self.projected: dict[Path, dict[str, bytes]] = {}
        self.initializers = list(self.spec.get("initContainers", []))
        # A script that runs its arguments in the container.
        self.enter = kubelet.engine.place / f"exec-{self.namespace}-{self.name}"

    def current(self) -> Object | None:
        pod = self.kubelet.pods.get(self.key)
        return pod if pod and pod["metadata"]["uid"] == self.uid else None

    def is_deleted(self) -> bool:
        return not (pod := self.current()) or "deletionTimestamp" in pod["metadata"]

    def run(self) -> None:
        has_finished = False
        while not self.is_deleted():
            if not has_finished and (self.current() or {}).get("spec", {}).get("nodeName"):
                with suppress(NotYet):
                    if self.initializers:
                        self.run_initializer()
                    else:
                        has_finished = self.run_container()
            time.sleep(TICK_S)
        if self.kubelet.running.get(self.key) is self:
            del self.kubelet.running[self.key]
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        self.kubelet.api.call("DELETE", self.path, options, tolerated=(404, 409))

    def start_container(self, declared: Object) -> None:
        spec = self.container_spec(declared)
        with self.kubelet.engine_lock:
            self.address = self.address or next(self.kubelet.free_addresses)
            self.kubelet.namespaces[self.address] = self.namespace
            self.container = self.kubelet.engine.start(spec, self.address)
            self.kubelet.proxy.add_route(self.container.label)
        parent, as_user = self.container.process.pid, shlex.join(self.container.as_user([]))
        target = f"$(cat /proc/{parent}/task/{parent}/children)"
        self.enter.write_text(f'exec nsenter --target={target} --net --pid --mount --root --wd {as_user} "$@"')

    def run_initializer(self) -> None:
        self.start_container(self.initializers[0])
        self.report("Pending", is_ready=False)
        while not (self.is_deleted() or self.container.has_ended()):
            time.sleep(TICK_S)
        code = self.send(signal.SIGKILL)
        self.container.unplug()
        if code == 0:
            del self.initializers[0]
        else:
            time.sleep(RESTART_DELAY_S)

    def run_container(self) -> bool:
        """Returns whether the pod has finished for good."""
        self.start_container(self.declared)
        self.kubelet.running[self.key] = self
        self.report("Running", is_ready=False)
        self.supervise()
        if self.container.has_ended():
            self.container.unplug()
        else:
            self.stop()
        if self.is_deleted() or self.spec["restartPolicy"] == "Never":
            self.report("Failed" if self.container.process.returncode else "Succeeded", is_ready=False)
            return True
        self.restarts += 1
        self.report("Running", is_ready=False)
        time.sleep(RESTART_DELAY_S)
        return False

    def supervise(self) -> None:
        readiness, failures = self.declared.get("readinessProbe"), 0
        probe_at = sync_at = time.monotonic() + random.random()
        while not (self.is_deleted() or self.container.has_ended()):
            if readiness and probe_at < time.monotonic():
                probe_at = time.monotonic() + readiness["periodSeconds"]
                failures = 0 if self.probe("readinessProbe") else failures + 1
                is_ready = failures < (readiness["failureThreshold"] if self.is_ready else 1)
                if is_ready != self.is_ready:
                    self.report("Running", is_ready)
            if sync_at < time.monotonic():
                sync_at = time.monotonic() + VOLUME_SYNC_S
                with suppress(NotYet):
                    self.volumes()
            time.sleep(TICK_S)

    def is_forced(self) -> bool:
        return not (pod := self.current()) or pod["metadata"]["deletionGracePeriodSeconds"] == 0

    def pre_stop(self, handler: Object) -> None:
        if "sleep" in handler:
            time.sleep(handler["sleep"]["seconds"])
            return
        with self.container.log.with_suffix(".pre-stop").open("w") as log:
            hook = subprocess.Popen(["sh", self.enter, *handler["exec"]["command"]], stdout=log, stderr=log)
        while hook.poll() is None and not self.is_forced():
            time.sleep(TICK_S)

    def stop(self) -> None:
        if "lifecycle" in self.declared and not self.is_forced():
            self.pre_stop(only(self.declared["lifecycle"], "preStop")["preStop"])
        if self.is_forced():
            # A forced deletion stands for a machine that vanishes, so no connection is closed.
            self.container.unplug()
            self.send(signal.SIGKILL)
            return
        # A node that does not serve, such as a removed one, ends at once with exit code 143.
        is_serving = self.is_ready and self.probe("readinessProbe")
        code = self.send(signal.SIGTERM)
        assert code == 0 or not is_serving, f"{self.name} has stopped with exit code {code}"
        self.container.unplug()

    def send(self, how: signal.Signals) -> int:
        def has_ended() -> bool:
            # A container that is just starting or ending has no process ID.
            with suppress(ValueError, OSError):
                self.container.end(how)
            return self.container.has_ended()

        wait(f"{self.name} ends", has_ended)
        return self.container.process.returncode

    def report(self, phase: str, is_ready: bool) -> None:
        since = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        conditions = [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": since}]
        status = {"phase": phase, "podIP": self.address, "podIPs": [{"ip": self.address}], "conditions": conditions}
        self.is_ready = is_ready
        if self.current():
            patch = {"metadata": {"uid": self.uid}, "status": status}
            self.kubelet.api.call("PATCH", f"{self.path}/status", patch, tolerated=(404, 409, 422))

    def probe(self, kind: str) -> bool:
        probe = self.declared[kind]
        http = HTTPConnection(self.container.address, self.ports[probe["httpGet"]["port"]], probe["timeoutSeconds"])
        with suppress(OSError, HTTPException), closing(http):
            http.request("GET", probe["httpGet"]["path"], headers={"Connection": "close"})
            return 200 <= http.getresponse().status < 400
        return False

    def container_spec(self, declared: Object) -> Spec:
        variables, volumes = self.variables(declared), self.volumes()
        pod, own = self.spec["securityContext"], declared["securityContext"]
        wanted = [only(mount, "name mountPath readOnly") for mount in declared["volumeMounts"]]
        mounts = [Mount(volumes[one["name"]], one["mountPath"], one.get("readOnly", False)) for one in wanted]
        command = Image().command(declared.get("command"), declared.get("args"))
        assert command[0].startswith(("quorate", "sh")), "the chart needs no other program in the image"
        domains = f"{self.namespace}.svc.cluster.local svc.cluster.local cluster.local"
        return Spec(
            name=self.name,
            command=[expand(word, variables) for word in command],
            environment=Image().environment | variables,
            user=pod["runAsUser"],
            groups=[pod["runAsGroup"], pod["fsGroup"]],
            is_read_only=own["readOnlyRootFilesystem"],
            is_confined=own["capabilities"] == {"drop": ["ALL"]} and not own["allowPrivilegeEscalation"],
            mounts=[*mounts, self.cgroup()],
            resolver_options=f"search {domains}\noptions ndots:5\n",
            program=self.kubelet.last_release if EARLIER_IMAGE.fullmatch(declared["image"]) else "",
        )

    def cgroup(self) -> Mount:
        """A folder from which the node learns its memory limit. Nothing enforces that limit."""
        folder = self.kubelet.engine.place / self.uid / "cgroup"
        folder.mkdir(exist_ok=True)
        (folder / "memory.max").write_text(self.memory("limits") or "max")
        return Mount(folder, "/sys/fs/cgroup", True)

    def memory(self, kind: str) -> str:
        """Returns the bytes of memory in the container's `limits` or `requests`, or nothing."""
        size = self.declared["resources"].get(kind, {}).get("memory", "")
        return size and str(int(size[:-2]) << {"Mi": 20, "Gi": 30}[size[-2:]])

    def variables(self, declared: Object) -> dict[str, str]:
        fields, known = {"metadata.name": self.name, "metadata.namespace": self.namespace}, {}
        fields[f"metadata.labels['{ZONE}']"] = self.zone
        for source in declared.get("envFrom", []):
            volume = {kind.removesuffix("Ref"): wanted for kind, wanted in source.items()}
            known |= {name: value.decode() for name, value in self.kubelet.read(self.namespace, volume).items()}
        for one in declared["env"]:
            if "valueFrom" not in one:
                known[one["name"]] = expand(one.get("value", ""), known)
            elif wanted := one["valueFrom"].get("configMapKeyRef"):
                if value := self.kubelet.read(self.namespace, {"configMap": wanted}).get(wanted["key"]):
                    known[one["name"]] = value.decode()
            elif wanted := one["valueFrom"].get("resourceFieldRef"):
                known[one["name"]] = self.memory(wanted["resource"].removesuffix(".memory"))
            else:
                known[one["name"]] = fields[one["valueFrom"]["fieldRef"]["fieldPath"]]
        return known

    def volumes(self) -> dict[str, Path]:
        """Creates or updates the volumes, and returns their folders."""
        folders, place, group = {}, self.kubelet.engine.place, self.spec["securityContext"]["fsGroup"]
        for volume in self.spec["volumes"]:
            (kind,) = set(volume) - {"name"}
            folder = place / self.uid / volume["name"]
            if kind == "persistentVolumeClaim":
                if not (claim := self.kubelet.claims.get((self.namespace, volume[kind]["claimName"]))):
                    raise NotYet
                folder = place / claim["metadata"]["uid"]
            folder.mkdir(parents=True, exist_ok=True)
            if folder.stat().st_gid != group:
                run("chgrp", "-R", group, folder)
                run("chmod", "-R", "g+rwxs", folder)
            if kind not in ("persistentVolumeClaim", "emptyDir"):
                files = self.kubelet.read(self.namespace, volume)
                if self.projected.get(folder) != files:
                    project(folder, files, volume[kind]["defaultMode"])
                    self.projected[folder] = files
            folders[volume["name"]] = folder
        return folders


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda name: variables[name[1]], text)


def project(folder: Path, files: dict[str, bytes], mode: int) -> None:
    """Writes files as the kubelet does: links lead through `..data` to a folder that is replaced as a whole."""
    old, new = list(folder.glob("..version-*")), folder / f"..version-{os.urandom(4).hex()}"
    new.mkdir()
    for name, content in files.items():
        (new / name).write_bytes(content)
        (new / name).chmod(mode)
    (folder / "..next").symlink_to(new.name)
    (folder / "..next").replace(folder / "..data")
    for name in files:
        with suppress(FileExistsError):
            (folder / name).symlink_to(f"..data/{name}")
    for version in old:
        shutil.rmtree(version)
