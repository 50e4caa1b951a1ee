"""One installation in a namespace of its own, and what an operator does to it with helm and kubectl."""

import base64
import json
import subprocess
import time
from collections.abc import Callable

from control_plane import Object
from kubelet import Kubelet, Pod
from nodes import DEPLOY

PATIENCE_S = 180
# Many conditions start a program, so they are not checked more often.
POLL_S = 0.3


def eventually(what: str, holds: Callable[[], object]) -> None:
    until = time.monotonic() + PATIENCE_S
    while not holds():
        assert time.monotonic() < until, f"never true: {what}"
        time.sleep(POLL_S)


class Failed(AssertionError):
    """A command has ended with an error."""


def expect_failure(text: str, action: Callable[[], object]) -> None:
    try:
        action()
    except Failed as failure:
        assert text in str(failure), failure
    else:
        raise AssertionError(f"expected a failure with {text!r}")


class Release:
    def __init__(self, kubelet: Kubelet, namespace: str) -> None:
        self.kubelet, self.api, self.namespace = kubelet, kubelet.api, namespace
        self.host = f"quorate.{namespace}.svc"
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.api.call("POST", "namespaces", {"metadata": {"name": namespace, "labels": labels}})
        self.run("kubectl", "config", "set-context", namespace, "--cluster=test", "--user=test")

    def run(self, program: str, *words: object, given: str = "") -> str:
        command = [program, "--namespace", self.namespace, *map(str, words)]
        done = subprocess.run(command, input=given, capture_output=True, text=True, timeout=PATIENCE_S + 30)
        if done.returncode:
            raise Failed(f"{command}:\n{done.stdout}{done.stderr}")
        return done.stdout

    def helm(self, *words: object, waits: bool = True, given: str = "") -> str:
        return self.run("helm", *words, f"--timeout={PATIENCE_S}s", *(["--wait"] if waits else []), given=given)

    def install(self, waits: bool = True, **values: object) -> None:
        self.helm("install", "quorate", DEPLOY / "chart", "--values=-", waits=waits, given=json.dumps(values))

    def upgrade(self, waits: bool = True, **values: object) -> None:
        words = ["upgrade", "quorate", DEPLOY / "chart", "--reset-then-reuse-values", "--values=-"]
        self.helm(*words, waits=waits, given=json.dumps(values))

    def resize(self, size: int) -> None:
        self.upgrade(replica={"replicaCount": size})
        self.await_members(size)

    def get(self, *words: str) -> Object:
        return json.loads(self.run("kubectl", "get", "--output=json", *words))

    def secret(self, name: str = "quorate", key: str = "redis-password") -> str:
        stored = self.api.call("GET", f"namespaces/{self.namespace}/secrets/{name}")
        return base64.b64decode(stored["data"][key]).decode()

    def put_secret(self, name: str, data: dict[str, str]) -> None:
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}
        self.run("kubectl", "apply", "--filename=-", given=json.dumps(secret))

    def pods(self) -> list[Pod]:
        """The pods of the nodes, in the order of their numbers."""
        pods = sorted(self.kubelet.running.items())
        return [pod for (namespace, _), pod in pods if namespace == self.namespace and pod.ports]

    def quorate(self, *words: str, at: int = 0) -> str:
        """Runs a tool as `kubectl exec` does."""
        done = self.kubelet.running[self.namespace, f"quorate-{at}"].container.execute("quorate", *words)
        if done.returncode:
            raise Failed(f"{words}:\n{done.stdout}{done.stderr}")
        return done.stdout

    def says(self, text: str, *words: str, at: int = 0) -> bool:
        """Whether a tool prints this text, with any exit code."""
        try:
            return text in self.quorate(*words, at=at)
        except Failed as failure:
            return text in str(failure).partition("\n")[2]

    def await_members(self, size: int) -> None:
        eventually(f"{size} pods are ready", lambda: [pod.is_ready for pod in self.pods()] == [True] * size)
        eventually(f"{size} members vote", lambda: self.says(f"{size} of {size} nodes vote", "status"))

    def lose_volumes(self, *numbers: int) -> None:
        """The machines of these pods vanish with their disks. Returns when new pods run."""
        before, path = self.pods(), f"namespaces/{self.namespace}"
        for number in numbers:
            self.api.call("DELETE", f"{path}/persistentvolumeclaims/data-quorate-{number}")
        for number in numbers:
            self.api.call("DELETE", before[number].path, {"gracePeriodSeconds": 0})
        eventually("new pods run", lambda: len(set(self.pods()) - set(before)) == len(numbers))
        eventually("they are alive", lambda: all(pod.probe("livenessProbe") for pod in self.pods()))

    def destroy(self) -> None:
        self.api.call("DELETE", f"/apis/batch/v1/namespaces/{self.namespace}/cronjobs")
        self.api.call("DELETE", f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets")
        self.api.call("DELETE", f"namespaces/{self.namespace}/pods", {"gracePeriodSeconds": 0})
        eventually("the pods are gone", lambda: not self.pods())
