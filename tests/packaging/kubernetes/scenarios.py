"""What docs/operate/kubernetes.md tells operators to do. Each scenario gets an empty namespace."""

import os
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from clients import Ledger, PodConnection, accepts, await_jobs, measured
from containers import GATEWAY
from guide import Shell, commands, values
from nodes import DEPLOY, ROOT, run
from releases import Release, eventually, expect_failure

# The file of the last release in which it was not generated.
HANDWRITTEN_MANIFEST = "460ce46f:src/deploy/kubernetes.yaml"


def install(release: Release) -> None:
    """No values, tools in the pod, a rolling update, and a new installation on the old volumes"""
    (block,) = commands("Install")
    printed = Shell(release).run(block)
    assert "nodes vote" in printed and printed.endswith(release.secret())
    release.await_members(3)
    assert {pod["spec"]["nodeName"][0] for pod in release.get("pods")["items"]} == set("abc"), "a zone each"
    assert release.get("service/quorate")["spec"]["ports"][0]["port"] == 6379
    eventually("a drain may take one pod", lambda: release.get("pdb/quorate")["status"]["disruptionsAllowed"] == 1)
    old_pods, secrets = release.pods(), (release.secret(), release.secret("quorate-cluster", "cluster.secret"))
    assert not accepts(old_pods[0], "wrong")
    assert "may read" not in old_pods[0].container.log.read_text()
    with Ledger(release):
        release.quorate("backup", "--from", "localhost:6379", "/tmp/backup")
        with measured("rolling update", release):
            smaller = {"resources": {"limits": {"memory": "1Gi"}}}
            release.upgrade(config={"notify-keyspace-events": "Ex"}, master=smaller)
        assert not set(old_pods) & set(release.pods())
        assert release.says("xE", "cli", "CONFIG", "GET", "notify-keyspace-events")
        assert f"data_limit:{848 << 20}" in release.quorate("cli", "INFO", "memory")
        expect_failure("containerPorts.redis", lambda: release.upgrade(master={"containerPorts": {"redis": 7000}}))
        release.helm("uninstall", "quorate")
        eventually("the pods are gone", lambda: not release.pods())
        release.install(networkPolicy={"enabled": True, "allowExternal": False})
    assert secrets == (release.secret(), release.secret("quorate-cluster", "cluster.secret"))


def size(release: Release) -> None:
    """3 to 5 to 3 to 5 pods, a rollback to 3, and a restart after that"""
    release.install()
    first = release.pods()
    with Ledger(release):
        with measured("to 5 pods", release, pods=5):
            Shell(release).run(*commands("Upgrade or change the size"))
            release.await_members(5)
        for count in (3, 5):
            with measured(f"to {count} pods", release, pods=count):
                release.resize(count)
        with measured("rollback to 3 pods", release):
            release.helm("rollback", "quorate")
            release.await_members(3)
        assert release.pods() == first and not any(pod.restarts for pod in first), "the others keep running"
        with measured("restart of one pod", release):
            release.run("kubectl", "delete", "pod/quorate-0")
            release.await_members(3)


def repair(release: Release) -> None:
    """The hook lets an upgrade or rollback repair a cluster that is down, but refuses a change of size"""

    def break_all_pods() -> None:
        # The schema does not know the range of this setting.
        release.upgrade(waits=False, config={"suspect-timeout": "1ms"})
        release.run("kubectl", "delete", "pods", "--all", "--force")
        eventually("all pods crash", lambda: [pod.restarts > 0 for pod in release.pods()] == [True] * 3)

    release.install(architecture="standalone")
    with Ledger(release):
        release.upgrade(architecture="replication")
        release.await_members(3)
        break_all_pods()
        expect_failure("pre-upgrade", lambda: release.resize(1))
        assert release.get("statefulset/quorate")["spec"]["replicas"] == 3
        release.run("kubectl", "delete", "configmap/quorate")
        release.upgrade(waits=False, config={"suspect-timeout": "2ms"})
        release.helm("rollback", "quorate", 2)
        release.await_members(3)


def secrets(release: Release) -> None:
    """An application user, and new passwords, users and cluster secret without a restart"""
    release.install(**values("users.yaml"))
    pods, old_password, of_app = release.pods(), release.secret(), release.secret("quorate-users", "app")
    assert release.says("NOPERM", "cli", "--user", "app", "--password", of_app, "ACL", "SETUSER", "other")
    with Ledger(release, username="app", password=of_app):
        with measured("new passwords", release):
            users = [{"username": "app", "password": 'new "one" #1'}, {"username": "reader", "commands": "+@read"}]
            release.upgrade(auth={"password": "another", "acl": {"users": users}})
            for login in (["another"], ["app", 'new "one" #1'], ["reader", release.secret("quorate-users", "reader")]):
                eventually(f"{login} works", lambda: all(accepts(pod, *login) for pod in pods))
        assert not any(accepts(pod, old_password) or accepts(pod, "app", of_app) for pod in pods)
        expect_failure("users in force", lambda: release.upgrade(auth={"acl": {"enabled": False}}))
        old, new = release.secret("quorate-cluster", "cluster.secret"), release.quorate("secret")
        old_authority = release.quorate("ca", "--secret-file", "/secrets/cluster.secret")
        with measured("new cluster secret", release, allowed=("INDOUBT",)):
            for text in (old + new, new + old, new):
                reloads = {pod: pod.container.log.read_text().count("reloaded the TLS") for pod in pods}
                release.upgrade(clusterSecret={"value": text})
                for pod, count in reloads.items():
                    eventually("it is read", lambda: pod.container.log.read_text().count("reloaded the TLS") > count)
            release.await_members(3)
        authority = release.quorate("ca", "--secret-file", "/secrets/cluster.secret")
        for pod in pods:
            assert accepts(pod, "another", authority=authority) and not accepts(pod, "another", authority=old_authority)
    assert release.pods() == pods and not any(pod.restarts for pod in pods)


@contextmanager
def minio(release: Release) -> Iterator[dict[str, str]]:
    """Yields the values for an archive."""
    objects, address = release.kubelet.engine.place / f"objects-{release.namespace}", f"{GATEWAY}:9900"
    (objects / "bucket").mkdir(parents=True)
    release.put_secret("s3", {"AWS_ACCESS_KEY_ID": "tester", "AWS_SECRET_ACCESS_KEY": "open sesame"})
    variables = dict.fromkeys(["MINIO_BROWSER", "MINIO_UPDATE", "MINIO_CALLHOME_ENABLE"], "off")
    variables.update(os.environ, MINIO_ROOT_USER="tester", MINIO_ROOT_PASSWORD="open sesame")
    command = [os.environ["QUORATE_MINIO"], "server", "--quiet", "--address", address, objects]
    with subprocess.Popen(command, env=variables, stdout=subprocess.DEVNULL) as server:
        try:
            yield {"url": "s3://bucket/main", "endpoint": f"http://{address}", "existingSecret": "s3"}
        finally:
            server.kill()


def volumes(release: Release) -> None:
    """The loss of one volume, of two, and of all with a restore from S3"""
    with minio(release) as archive:
        release.install(archive=archive)
        with Ledger(release) as ledger:
            with measured("one volume lost", release, pods=2, allowed=("INDOUBT",)):
                release.lose_volumes(2)
                release.await_members(3)

            ledger.await_progress()
            safe = ledger.acknowledged()
            await_jobs(release, safe)
            release.lose_volumes(1, 2)
            eventually("the cluster waits for a decision", lambda: release.says("stuck", "status"))
            eventually("no pod is ready", lambda: not any(pod.is_ready for pod in release.pods()))
            release.upgrade(waits=False)
            at_risk = ledger.acknowledged() - safe
            release.quorate("members", "rescue", "--accept-loss")
            release.await_members(3)
            ledger.excuse_losses(at_risk)

            ledger.await_progress()
            safe = ledger.acknowledged()
            release.quorate("cli", "-n", "9", "SET", "mark", "1")
            release.quorate("cli", "-n", "9", "FLUSHDB")
            eventually("the archive has them", lambda: release.says("FLUSHDB", "history", archive["url"]))
            release.lose_volumes(0, 1, 2)
            at_risk = ledger.acknowledged() - safe
            release.await_members(3)
            ledger.excuse_losses(at_risk)


def issue_certificate(release: Release) -> dict[str, str]:
    """Returns a secret like those of cert-manager. The CA stays the same."""
    place = release.kubelet.engine.place
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc"]
    if not (place / "ca.crt").exists():
        run(*new, "-subj", "/CN=CA", "-keyout", place / "ca.key", "-out", place / "ca.crt")
    names = f"subjectAltName=DNS:{release.host},DNS:*.quorate-nodes.{release.namespace}.svc"
    content = ["-subj", "/CN=default", "-addext", names, "-addext", "basicConstraints=CA:FALSE"]
    signer = ["-CA", place / "ca.crt", "-CAkey", place / "ca.key"]
    run(*new, *content, *signer, "-keyout", place / "tls.key", "-out", place / "tls.crt")
    return {name: (place / name).read_text() for name in ("ca.crt", "tls.crt", "tls.key")}


def tls(release: Release) -> None:
    """Own certificates for nodes and clients, their renewal, and a change of size with them"""
    files = issue_certificate(release)
    release.put_secret("certificate", files)
    release.install(tls={"enabled": True, "existingSecret": "certificate", "authClients": True})
    for authority in ("", files["ca.crt"]):
        assert not accepts(release.pods()[0], release.secret(), authority=authority)
    with Ledger(release, tls={"ca": files["ca.crt"], "cert": files["tls.crt"], "key": files["tls.key"]}):
        renewed = issue_certificate(release)
        release.put_secret("certificate", renewed)
        for pod in release.pods():
            address = (pod.container.address, pod.ports["redis"])
            eventually("the certificate is renewed", lambda: ssl.get_server_certificate(address) == renewed["tls.crt"])
        release.resize(4)
        release.resize(3)


def standby(release: Release) -> None:
    """A standby with other secrets follows a cluster that requires TLS, and is promoted when that is lost"""
    far = Release(release.kubelet, "other")
    release.install(tls={"enabled": True})
    assert not accepts(release.pods()[0], release.secret())
    authority = release.quorate("ca", "--secret-file", "/secrets/cluster.secret")
    far.put_secret("source", {"ca.crt": authority, "redis-password": release.secret()})
    try:
        with Ledger(release, tls={"ca": authority}) as ledger:
            with measured("a standby is added", release, authority=authority):
                far.install(standby={"of": [f"{release.host}:6379"], "existingSecret": "source"})
                eventually("it has a copy", lambda: far.says("zset", "cli", "TYPE", "bull:jobs:completed"))
            ledger.await_progress()
            copied = ledger.acknowledged()
            await_jobs(far, copied)
            assert far.says("READONLY", "cli", "SET", "key", "value")
        release.destroy()
        far.quorate("promote", "localhost:6379", "--force")
        with Ledger(far):
            await_jobs(far, copied)
    finally:
        far.destroy()


def manifest(release: Release) -> None:
    """kubernetes.yaml is applied over the handwritten one, and its sentinels name a pod"""

    def apply(text: str) -> None:
        release.run("kubectl", "apply", "--validate=strict", "--warnings-as-errors", "--filename=-", given=text)
        release.run("kubectl", "rollout", "status", "statefulset/quorate")
        release.await_members(3)

    secret = run(release.kubelet.engine.program, "secret")
    release.put_secret("quorate", {"cluster.secret": secret, "client.password": "sesame"})
    handwritten = run("git", "-c", f"safe.directory={ROOT}", "-C", ROOT, "show", HANDWRITTEN_MANIFEST)
    apply(handwritten.replace("registry.example/quorate", "registry.example/quorate:0.4.0"))
    with Ledger(release, port=9000, password="sesame"), measured("rolling update", release, password="sesame"):
        apply((DEPLOY / "kubernetes.yaml").read_text())
    addresses = [[f"{pod.name}.quorate-nodes.{release.namespace}.svc", "9000"] for pod in release.pods()]
    for pod in release.pods():
        with PodConnection(pod, port="sentinel") as sentinel:
            assert sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster") in addresses


def recovery(release: Release) -> None:
    """One pod restarts with a flag for recovery, here after a lost password"""
    release.install(architecture="standalone")
    release.quorate("cli", "CONFIG", "SET", "requirepass", "forgotten")
    release.upgrade(waits=False, recovery="reset-default-user")
    assert not accepts(release.pods()[0], release.secret())
    release.run("kubectl", "delete", "pod/quorate-0")
    release.await_members(1)
    release.upgrade(recovery="")
    assert release.pods()[0].container.spec.command == ["quorate", "6379", "--shared-port=6380"]
    assert accepts(release.pods()[0], release.secret())


def cache(release: Release) -> None:
    """Without a password, volumes and a memory limit, the data still survives a rolling update"""
    master = {"persistence": {"enabled": False}, "resources": {"limits": None, "requests": {"memory": "1Gi"}}}
    release.install(auth={"enabled": False}, master=master, sentinel={"enabled": True})
    assert f"data_limit:{848 << 20}" in release.quorate("cli", "INFO", "memory")
    assert not release.get("persistentvolumeclaims")["items"]
    with PodConnection(release.pods()[0]) as connection:
        connection.call("SET", "name", "john")
    config = {"eviction-policy": "allkeys-lru", "max-memory": "0.5Gi", "keep-history": 0, "latency-tracking": False}
    release.upgrade(config=config | {"tracking-table-max-keys": 2_000_000})
    assert release.says("2000000", "cli", "CONFIG", "GET", "tracking-table-max-keys")
    assert release.says("john", "cli", "GET", "name")


def ipv6(release: Release) -> None:
    """IPv6 is added to a running release, whose probes and clients go on using IPv4"""
    release.install(architecture="standalone")
    release.upgrade(ipv6=True)
    for service in release.get("services")["items"]:
        assert service["spec"]["ipFamilies"] == ["IPv4", "IPv6"]
    assert accepts(release.pods()[0], release.secret())
    assert release.says("PONG", "cli", "--at", "[::1]:6379", "PING")


ALL = [install, size, repair, secrets, volumes, tls, standby, manifest, recovery, cache, ipv6]
