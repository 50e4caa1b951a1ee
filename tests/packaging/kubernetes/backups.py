"""Scheduled backups, and the return to an earlier time."""

import json
import time

from control_plane import Object
from guide import Shell, commands
from releases import Release, eventually, expect_failure
from scenarios import minio


def has_everywhere(release: Release, value: str) -> bool:
    return all(release.quorate("cli", "GET", "state", at=number).strip() == value for number in range(3))


def set_archived(release: Release, value: str) -> None:
    """Sets the key `state`, and waits until the archive has that."""
    release.quorate("cli", "SET", "state", value)
    release.quorate("cli", "SET", f"after-{value}", "1")
    listing = ["history", "s3://bucket/main", "--match", f"after-{value}", "--json"]
    eventually("the archive has it", lambda: release.says(f'"after-{value}"', *listing))


def history(release: Release) -> None:
    """A backup to S3, the return to an earlier time, and the loss of all volumes after that"""
    shell, (back_up,) = Shell(release), commands("Back up")
    check, replace, finish = commands("Return to an earlier time")
    with minio(release) as archive:
        release.install(master={"extraEnvVars": [{"name": "AWS_ENDPOINT_URL", "value": archive["endpoint"]}]})
        shell.run(back_up)
        assert list(release.kubelet.engine.place.glob("objects-history/bucket/backups/quorate-*Z.backup"))
        set_archived(release, "good")
        later = int(time.time()) + 1
        eventually("the second has ended", lambda: time.time() > later)
        set_archived(release, "bad")
        expect_failure("empty volumes", lambda: release.upgrade(restore={"from": "s3://bucket/main"}))
        shell.variables["TIME"] = "2001-01-01T00:00:00Z"
        expect_failure("its history reaches from", lambda: shell.run(check))
        shell.variables["TIME"] = time.strftime("%FT%TZ", time.gmtime(later))
        shell.run(check)
        shell.run(replace)
        assert has_everywhere(release, "good")

        set_archived(release, "new")
        release.run("kubectl", "delete", "pod/quorate-0")
        release.await_members(3)
        shell.run(finish)
        assert has_everywhere(release, "new")
        release.lose_volumes(0, 1, 2)
        release.await_members(3)
        assert has_everywhere(release, "new")


def assert_no_cluster_forms(release: Release, values: Object) -> None:
    def failures() -> int:
        logs = release.kubelet.engine.place.glob("c*.log")
        return sum(values["restore"]["from"] in log.read_text() for log in logs)

    release.install(waits=False, **values)
    eventually("the restore fails again and again", lambda: failures() >= 3)
    eventually("the other nodes wait", lambda: len(release.pods()) == 2)
    assert not any(pod.probe("readinessProbe") for pod in release.pods())


def schedule(release: Release) -> None:
    """The schedule writes a backup to a volume and deletes old ones, and a new installation begins with it"""
    spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"}, "spec": spec}
    release.run("kubectl", "create", "--filename=-", given=json.dumps(claim))
    release.install()
    folder = release.kubelet.engine.place / release.get("pvc/backups")["metadata"]["uid"]
    older = [f"quorate-2001010{day}T030000Z.backup" for day in (1, 2)]
    foreign = "quorate-other-20010101T030000Z.backup"
    for name in [*older, foreign]:
        (folder / name).touch()
    release.quorate("cli", "SET", "state", "good")
    release.quorate("cli", "ACL", "SETUSER", "john")
    release.upgrade(backup={"enabled": True, "schedule": "* * * * *", "existingClaim": "backups", "keep": 2})
    eventually("a backup succeeds", lambda: "lastSuccessfulTime" in release.get("cronjob/quorate-backup")["status"])
    release.quorate("cli", "SET", "state", "bad")
    kept, newest, other = sorted(file.name for file in folder.glob("*.backup"))
    assert (kept, other) == (older[1], foreign)

    values = {"backup": {"existingClaim": "backups"}, "restore": {"from": newest}}
    release.helm("uninstall", "quorate")
    expect_failure("empty volumes", lambda: release.install(**values))
    release.run("kubectl", "delete", "pvc", "--selector=app.kubernetes.io/instance=quorate")
    assert_no_cluster_forms(release, values | {"restore": {"from": "misspelt.backup"}})
    release.helm("uninstall", "quorate")
    release.run("kubectl", "delete", "pvc", "--selector=app.kubernetes.io/instance=quorate")
    release.install(**values)
    assert has_everywhere(release, "good")
    assert release.says("john", "cli", "ACL", "USERS")
