"""Neither a drain nor an update may take the majority away."""

import json

from clients import Ledger, measured
from control_plane import Object
from guide import Shell, commands
from nodes import ROOT
from releases import Release, eventually, expect_failure
from upgrades import chart_of

# The chart of 0.2.0, which kept no pod from sharing a machine or from stopping.
RELEASED_CHART = "3b3cc43b"
CORDON = "node.kubernetes.io/unschedulable:NoSchedule"


def on_machines(*names: str) -> Object:
    terms = [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": names}]}]
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}
    return {"affinity": {"nodeAffinity": required}}


def drain(release: Release, number: int) -> None:
    """Drains the machine of a pod, and checks that its successor finds no other."""
    pod = f"pod/quorate-{number}"
    machine = release.get(pod)["spec"]["nodeName"]
    # In a real cluster, a controller adds this taint.
    release.run("kubectl", "taint", "node", machine, CORDON)
    release.run("kubectl", "drain", machine, "--delete-emptydir-data", "--pod-selector=app.kubernetes.io/name=quorate")
    release.run("kubectl", "wait", pod, "--for=create")
    release.run("kubectl", "wait", pod, "--for=condition=PodScheduled=false")


def uncordon(release: Release) -> None:
    for machine in release.get("nodes")["items"]:
        release.api.call("PATCH", f"nodes/{machine['metadata']['name']}", {"spec": None})


def await_waiting(release: Release) -> None:
    """The last pod is deleted, but is still running long after its five seconds of notice."""
    needed = release.pods()[-1]
    eventually("it is deleted", needed.is_deleted)
    for _ in range(20):
        release.quorate("cli", "BLPOP", "nothing", "0.5", at=1)
    assert not needed.container.has_ended()


def majority(release: Release) -> None:
    """A drain on three machines; then an upgrade, a rollback and an uninstallation while a pod is down"""
    shell, (update_first,) = Shell(release), commands("While a pod is down")
    release.install(master=on_machines("a1", "b1", "c1"))
    try:
        with Ledger(release), measured("updates while a pod is down", release):
            drain(release, 0)
            others = release.pods()
            expect_failure("not ready: quorate-0", lambda: release.upgrade(config={"timeout": 600}))
            release.upgrade(waits=False, commonAnnotations={"restarts": "no pod"})
            assert release.pods() == others and not any(pod.is_deleted() for pod in others)
            change = {"master": on_machines("a1", "a2", "b1", "c1")}
            (shell.folder / "change.yaml").write_text(json.dumps(change))
            shell.run(update_first)
            assert not set(others) & set(release.pods())

            drain(release, 0)
            release.helm("rollback", "quorate", 1, waits=False)
            await_waiting(release)
            uncordon(release)
            release.run("kubectl", "rollout", "status", "statefulset/quorate")
            release.await_members(3)
        drain(release, 1)
        release.helm("uninstall", "quorate", waits=False)
        eventually("the pods are gone", lambda: not release.pods())
    finally:
        uncordon(release)


def released(release: Release) -> None:
    """The chart of 0.2.0 on two machines is upgraded with its own values, and its pods are moved apart"""
    chart = chart_of(RELEASED_CHART, release)
    release.helm("install", "quorate", chart, "--values=-", given=json.dumps({"master": on_machines("a1", "b1")}))
    with Ledger(release), measured("two rolling updates", release):
        # That flag keeps the old chart's default for archive.restore.
        upgrade = ["upgrade", "quorate", ROOT / "src/deploy/chart"]
        expect_failure("use --reset-then-reuse-values", lambda: release.helm(*upgrade, "--reuse-values"))
        notes = release.helm(*upgrade, "--reset-then-reuse-values")
        assert "several pods share these machines" in notes
        release.await_members(3)
        release.upgrade(master=on_machines("a1", "b1", "c1") | {"podAntiAffinityPreset": "hard"})
    assert {pod["spec"]["nodeName"] for pod in release.get("pods")["items"]} == {"a1", "b1", "c1"}
