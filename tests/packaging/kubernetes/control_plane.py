"""A real etcd, API server, controller manager and scheduler on loopback, and a client for them.

The machines exist only as objects. The caller must be in a network namespace of its own.
"""

import json
import os
import ssl
import subprocess
import threading
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any

from containers import GATEWAY
from nodes import run, wait

Object = dict[str, Any]
PORT = 6443
# Reserved for documentation.
SERVICE_NETWORK = "203.0.113.0/24"
CONTROLLERS = (
    "statefulset,job,cronjob,endpointslice,disruption,garbagecollector,serviceaccount,persistentvolume-binder,"
    "pvc-protection"
)
# The first letter is the zone. Zone a has such large machines that it would get all pods, if they were not spread.
MACHINE_CORES = {"a1": 1000, "a2": 1000, "a3": 1000, "b1": 8, "c1": 8}


def key_of(one: Object) -> tuple[str, str]:
    return one["metadata"].get("namespace", ""), one["metadata"]["name"]


class ControlPlane:
    def __init__(self, place: Path) -> None:
        self.place, self.token = place, os.urandom(16).hex()
        self.authority = place / "certificates/apiserver.crt"
        (place / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        run("openssl", "genrsa", "-out", place / "accounts.key", 2048)
        self.start("etcd --data-dir /run/etcd --unsafe-no-fsync")
        self.start(
            "kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --cert-dir certificates "
            f"--advertise-address {GATEWAY} --endpoint-reconciler-type none "
            f"--service-cluster-ip-range {SERVICE_NETWORK},2001:db8::/112 "
            "--token-auth-file tokens --service-account-issuer test --service-account-key-file accounts.key "
            "--service-account-signing-key-file accounts.key --disable-admission-plugins TaintNodesByCondition"
        )
        self.write_login()
        wait("the API server is ready", lambda: self.open("GET", "/readyz").status == 200)
        alone = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0"
        self.start(f"kube-controller-manager {alone} --controllers {CONTROLLERS} --flex-volume-plugin-dir plugins")
        self.start(f"kube-scheduler {alone}")
        for name, cores in MACHINE_CORES.items():
            labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": name[0]}
            room = {"allocatable": {"cpu": cores, "memory": f"{4 * cores}Gi", "pods": 100}}
            self.call("POST", "nodes", {"metadata": {"name": name, "labels": labels}, "status": room})

    def start(self, command: str) -> None:
        words = command.split()
        with (self.place / f"{words[0]}.log").open("w") as log:
            subprocess.Popen(words, cwd=self.place, stdout=log, stderr=log)

    def write_login(self) -> None:
        server = {"server": f"https://127.0.0.1:{PORT}", "certificate-authority": str(self.authority)}
        login = {
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (self.place / "kubeconfig").touch(0o600)
        (self.place / "kubeconfig").write_text(json.dumps(login))
        os.environ["KUBECONFIG"] = str(self.place / "kubeconfig")

    def open(self, method: str, path: str, body: Object | None = None) -> HTTPResponse:
        http = HTTPSConnection("127.0.0.1", PORT, context=ssl.create_default_context(cafile=self.authority))
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind, "Connection": "close"}
        http.request(method, path if path[0] == "/" else f"/api/v1/{path}", body and json.dumps(body), headers)
        return http.getresponse()

    def call(self, method: str, path: str, body: Object | None = None, tolerated: tuple[int, ...] = ()) -> Object:
        with closing(self.open(method, path, body)) as reply:
            answer = json.load(reply)
            assert reply.status < 300 or reply.status in tolerated, f"{method} {path}: {answer}"
            return answer

    def watch(
        self, path: str, on_added: Callable[[Object], object] = id, on_modified: Callable[[Object], object] = id
    ) -> dict[tuple[str, str], Object]:
        """Returns the objects of one kind by namespace and name. A thread keeps them current."""
        objects: dict[tuple[str, str], Object] = {}

        def follow() -> None:
            for event in map(json.loads, self.open("GET", f"{path}?watch=1&resourceVersion=0&timeoutSeconds=86400")):
                one = event["object"]
                if event["type"] == "DELETED":
                    del objects[key_of(one)]
                else:
                    objects[key_of(one)] = one
                if event["type"] == "ADDED":
                    on_added(one)
                elif event["type"] == "MODIFIED":
                    on_modified(one)
            raise AssertionError(f"the watch of {path} has ended")

        threading.Thread(target=follow, daemon=True).start()
        return objects
