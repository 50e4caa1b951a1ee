"""Checks of the chart that need no cluster: wrong values, settings, sizes, monitoring, and generated files.

    python3 -B tests/packaging/kubernetes/rendering.py
"""

import json
import os
import re
import subprocess
import tempfile
import tomllib
from pathlib import Path
from typing import Any

import yaml

ROOT = Path(__file__).resolve().parents[3]
DEPLOY = ROOT / "src/deploy"
CHART = DEPLOY / "chart"
# The error must name the first value of each line.
WRONG = """
    replicaCount=5
    replica.replicaCount=0
    replica.replicaCount=three
    replica.replicaCount=5,architecture=standalone
    replica.persistence.size=1Gi
    replica.leaderPriorities=1
    replica.leaderPriorities={1,0}
    replica.leaderPriorities={1,0,0,0}
    replica.leaderPriorities={1,0,0},architecture=standalone
    replica.leaderPriorities={high,0,0}
    replica.leaderPriorities={2147483648,0,0}
    replica.leaderPriorities={1,0,0},master.extraEnvVars[0].name=QUORATE_LEADER_PRIORITY
    replica.availabilityZones={a,b,c},replica.replicaCount=5
    replica.availabilityZones={a,b,c,d}
    replica.availabilityZones={a,b,true}
    commonConfiguration=appendonly
    master.count=2
    master.disableCommands={FLUSHALL}
    master.resourcesPreset=nano
    master.resources.limits.memory=2GB
    master.resources.limits.memory=128Mi
    master.resources.limits.memory=null
    master.resources.requests.memory=3Gi
    master.resources.requests.memory=512Mi,master.resources.limits=null
    master.persistence.size=10
    master.persistence.size=2Gi
    master.extraEnvVars[0].name=REDIS_PASSWORD
    auth.sentinel=true
    auth.password=x,auth.enabled=false
    auth.password=x,auth.existingSecret=y
    auth.acl.users[0].username=web
    auth.acl.users[0].username=default,auth.acl.enabled=true
    auth.acl.users[0].keys=app:*,auth.acl.users[0].username=app,auth.acl.enabled=true
    clusterSecret.value=sesame
    tls.authClients=true
    config.maxmemory=1gb
    config.max-process-memory=3gb
    config.eviction-policy=lru
    image.tag=0.4.0
    master.containerPorts.shared=6379
    master.containerPorts.shared=9121
    pdb.maxUnavailable=2
    networkPolicy.allowExternal=false
    metrics.serviceMonitor.enabled=true
    archive.url=bucket
    archive.url=s3://bucket/main
    standby.of={far:6379}
    master.podAntiAffinityPreset=none
    master.updateStrategy.type=Recreate
    backup.enabled=true
    backup.schedule=nightly
    backup.keep=0
    backup.url=s3://bucket/backups,archive.existingSecret=s3
    backup.url=s3://bucket/backups,backup.enabled=true
    backup.url=s3://bucket/backups,backup.enabled=true,backup.existingClaim=backups,archive.existingSecret=s3
    backup.url=s3://bucket/main/backups,backup.enabled=true,archive.url=s3://bucket/main,archive.existingSecret=s3
    restore.from=monday.backup
    restore.from=../monday.backup,backup.existingClaim=backups
    restore.from=s3://bucket/main
    restore.from=s3://bucket/main,archive.existingSecret=s3,standby.of={far:6379},standby.existingSecret=far
    restore.before=2026-03-01T14:30:00Z
    restore.before=2026-03-01T14:30:00Z,restore.from=monday.backup,backup.existingClaim=backups
""".split()
MONITORING = "metrics.enabled=true,metrics.serviceMonitor.enabled=true,metrics.prometheusRule.enabled=true"
BACKUPS = "backup.enabled=true,backup.existingClaim=backups"


def template(*values: str, is_upgrade: bool = False) -> subprocess.CompletedProcess[str]:
    command = ["helm", "template", "shop", CHART, "--namespace=web", "--kube-version=1.30.0", "--set", ",".join(values)]
    return subprocess.run([*command, f"--is-upgrade={is_upgrade}"], capture_output=True, text=True)


def render(*values: str) -> dict[str, Any]:
    """Returns the last object of each kind."""
    done = template(*values)
    assert done.returncode == 0, done.stderr
    return {one["kind"]: one for one in yaml.safe_load_all(done.stdout) if one}


def check_wrong_values() -> None:
    for values in WRONG:
        done, path = template(values), re.split(r"[=\[]", values)[0].split(".")
        # The schema names an unknown value without the keys below it.
        named = path[:2] if values.startswith("replica.") else path
        assert done.returncode and all(part in done.stderr for part in named), f"{values}: {done.stderr}"


def check_deleted_values() -> None:
    """Each is refused with its upgrade step, whatever its value."""
    names = "like-redis strong-databases sentinel-replicas max-memory-databases extended-redis-compatibility".split()
    cases = {"archive.restore=true": 2, "archive.restore=false": 2}
    for name, step in (dict.fromkeys([*names, "restore-if-empty"], 2) | {"max-memory-policy": 3}).items():
        cases[f"config.{name}=false"] = step
        cases[f"master.extraEnvVars[0].name=QUORATE_{name.upper().replace('-', '_')}"] = step
    for values, step in cases.items():
        done = template(values)
        assert done.returncode and f"step {step} of the upgrade to 0.5.0" in done.stderr, f"{values}: {done.stderr}"


def check_ports() -> None:
    """The service leads to the shared port, and the pods' names to their own."""
    for values, own, shared in [
        ("", 6379, 6380),
        ("master.containerPorts.shared=null", 6379, 6380),
        ("master.containerPorts.redis=7000,master.containerPorts.shared=7001", 7000, 7001),
    ]:
        objects = [one for one in yaml.safe_load_all(template(f"networkPolicy.enabled=true,{values}").stdout) if one]
        clients, nodes = (one["spec"]["ports"] for one in objects if one["kind"] == "Service")
        last = {one["kind"]: one for one in objects}
        (container,) = last["StatefulSet"]["spec"]["template"]["spec"]["containers"]
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        variables = {one["name"]: one.get("value") for one in container["env"]}
        assert (variables["QUORATE_PORT"], variables["QUORATE_SHARED_PORT"]) == (str(own), str(shared)), values
        # The pods of the last release have only this name.
        assert clients == [{"name": "redis", "port": 6379, "targetPort": "redis"}] and ports["redis"] == shared
        assert nodes[:2] == [{"name": "redis", "port": own}, {"name": "shared", "port": shared}], values
        assert last["NetworkPolicy"]["spec"]["ingress"][0]["ports"] == [{"port": own}, {"port": shared}], values


def memory_variables(values: str) -> dict[str, Any]:
    keys = re.findall("(?:max-process-memory|eviction-policy|shared-port) =", template(values).stdout)
    assert not keys, "older nodes refuse unknown keys in their file"
    (container,) = render(values)["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    found = (one for one in container["env"] if re.search("MEMORY|SPILL|BUFFER|BULK|REPLY|EVICT", one["name"]))
    return {one["name"].removeprefix("QUORATE_"): one.get("value") or one["valueFrom"] for one in found}


def check_settings() -> None:
    no_limit = "master.resources.limits.memory=null,master.resources.requests.memory=2Gi"
    for values, variables in {
        "": {},
        "master.resources.limits.memory=4G,master.resources.requests.memory=1Gi": {},
        "config.max-memory=1073741824": {"MAX_MEMORY": "1073741824"},
        "config.max-memory=0": {"MAX_MEMORY": "0"},
        "config.max-memory-clients=1gb": {"MAX_MEMORY_CLIENTS": "1gb"},
        "config.eviction-policy=allkeys-lru": {"EVICTION_POLICY": "allkeys-lru"},
        "config.max-spill=100mb": {"MAX_SPILL": "100mb"},
        "config.proto-max-bulk-len=8mb": {"PROTO_MAX_BULK_LEN": "8mb"},
        "config.max-process-memory=1gb": {"MAX_PROCESS_MEMORY": "1gb"},
        no_limit: {"MAX_PROCESS_MEMORY": {"resourceFieldRef": {"resource": "requests.memory"}}},
        f"{no_limit},config.max-process-memory=3gb": {"MAX_PROCESS_MEMORY": "3gb"},
    }.items():
        assert memory_variables(values) == variables, values
    reference = (ROOT / "docs/reference/settings.md").read_text()
    for name in json.loads((CHART / "values.schema.json").read_text())["properties"]["config"]["properties"]:
        assert re.search(rf"\| `{name}[ `]", reference), f"{name} is no setting"


def install(values: str) -> str:
    """Returns the error of an installation, or else the warnings in its notes."""
    command = ["helm", "install", "shop", CHART, "--dry-run=client", "--set", values]
    done = subprocess.run(command, capture_output=True, text=True, env=os.environ | {"KUBECONFIG": os.devnull})
    return done.stderr if done.returncode else "".join(done.stdout.partition("\nNOTES:")[2].partition("WARNING")[1:])


def check_sizes() -> None:
    large = "master.resources.limits.memory=64Gi"
    for values, expected in {
        "": "^$",
        large: "^Error.*needs 197Gi for the 57296 MiB.*config.max-memory=2633mb",
        f"{large},master.persistence.size=197Gi": "^$",
        f"{large},config.max-memory=2633mb": "^$",
        f"{large},config.max-process-memory=3gb": "^$",
        f"{large},master.persistence.enabled=false": "^$",
        f"{large},config.max-memory=16gb": "^WARNING.*needs 57Gi for the 16384 MiB",
        "master.resources.limits=null,master.resources.requests.memory=64Gi": "^Error.*needs 197Gi",
        "master.resources.limits.memory=4Gi": "^WARNING.*needs 14Gi",
        "master.persistence.size=1Gi,config.max-memory=146mb": "^$",
        "config.max-spill=8gb": "^Error.*needs 51Gi for the 9936 MiB.*Lower config.max-spill",
        "config.max-spill=8gb,master.persistence.size=51Gi": "^$",
    }.items():
        assert re.search(expected, said := install(values), re.DOTALL), f"{values}: {said}"
    for values, is_refused in {"": False, large: False, f"{large},config.eviction-policy=allkeys-lru": True}.items():
        assert bool(template(values, is_upgrade=True).returncode) == is_refused, f"an upgrade with {values}"


def selects(selector: dict[str, Any], one: dict[str, Any]) -> bool:
    return selector["matchLabels"].items() <= one["metadata"]["labels"].items()


def check_monitoring() -> None:
    objects = render(MONITORING)
    monitor, rules = objects["ServiceMonitor"]["spec"], objects["PrometheusRule"]["spec"]
    (endpoint,) = monitor["endpoints"]
    assert selects(monitor["selector"], objects["Service"])
    assert endpoint["port"] in (port["name"] for port in objects["Service"]["spec"]["ports"])
    job = endpoint["relabelings"][0]["replacement"]
    assert job.startswith("quorate")
    assert json.dumps(rules["groups"][0]).count(job) == (DEPLOY / "alerts.yml").read_text().count("- alert:")
    subprocess.run(["promtool", "check", "rules", "/dev/stdin"], input=json.dumps(rules), text=True, check=True)


def check_pod_alerts() -> None:
    objects = render(MONITORING, BACKUPS)
    job, _, machine = objects["ServiceMonitor"]["spec"]["endpoints"][0]["relabelings"]
    cron_job = f'{{namespace="web",cronjob="{objects["CronJob"]["metadata"]["name"]}"}}'

    def pods(machines: str) -> dict[str, int]:
        labels = f'job="{job["replacement"]}",{machine["targetLabel"]}'
        return {f'up{{{labels}="{name}",instance="{number}"}}': 1 for number, name in enumerate(machines)}

    def backups(**times: int) -> dict[str, int]:
        return {f"kube_cronjob_status_last_{name}_time{cron_job}": time for name, time in times.items()}

    def rule_test(firing: str, series: dict[str, int]) -> object:
        samples = [{"labels": f'{{alertname="Quorate{name}"}}', "value": 1} for name in firing.split()]
        test = {"expr": 'group by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "70m"}
        given = [{"series": name, "values": f"{value}x70"} for name, value in series.items()]
        return {"interval": "1m", "input_series": given, "promql_expr_test": [test | {"exp_samples": samples}]}

    tests = [
        rule_test("", pods("abc") | backups(schedule=1, successful=2)),
        rule_test("PodsShareMachine", pods("abb")),
        rule_test("BackupFailed", backups(schedule=3, successful=2)),
        rule_test("BackupFailed", backups(schedule=1)),
    ]
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "rules").write_text(json.dumps({"groups": objects["PrometheusRule"]["spec"]["groups"][1:]}))
        Path(folder, "tests").write_text(json.dumps({"rule_files": ["rules"], "tests": tests}))
        subprocess.run(["promtool", "test", "rules", f"{folder}/tests"], check=True)


def check_pod() -> None:
    def pod(values: str) -> dict[str, Any]:
        return dict(render(values)["StatefulSet"]["spec"]["template"])

    assert pod("replica.replicaCount=5") == pod(BACKUPS) == pod("master.updateStrategy.type=OnDelete") == pod("")
    for values in ("image.tag=2", "config.timeout=1", "master.podLabels.team=shop", "master.podAnnotations.team=shop"):
        checksums = {pod(one)["metadata"]["annotations"]["checksum/pod"] for one in ("", values)}
        assert len(checksums) == 2, f"{values} restarts the pods"
    assert not pod("master.podAntiAffinityPreset=soft")["spec"]["affinity"]
    own = "preferredDuringSchedulingIgnoredDuringExecution"
    affinity = pod(f"master.affinity.podAntiAffinity.{own}[0].weight=1")["spec"]["affinity"]
    assert list(affinity["podAntiAffinity"]) == [own]


def check_placement() -> None:
    def pod(values: str = "", **replica: object) -> dict[str, Any]:
        command = ["helm", "template", CHART, "--set", values, "--values=-"]
        given = json.dumps({"replica": replica})
        done = subprocess.run(command, input=given, capture_output=True, text=True)
        if done.returncode:
            return {"error": done.stderr}
        (found,) = (one for one in yaml.safe_load_all(done.stdout) if one and one["kind"] == "StatefulSet")
        return dict(found["spec"]["template"])

    priorities = [1, 0, -2147483648, 2147483647, 0, 0, 0, 0, 0, 0, 7]
    zones = ["a", "", "010", "no", "$(POD)", "$$x", "`id`;*", "'\"\\", "{{.}}#", "-n", "z" * 128]
    for values, program in {"": "quorate", "master.podSecurityContext.enabled=false": "quorate-entrypoint"}.items():
        spec = pod(values, replicaCount=len(zones), leaderPriorities=priorities, availabilityZones=zones)["spec"]
        (container,) = spec["containers"]
        *start, last = container["command"]
        assert last == program
        for number, (priority, zone) in enumerate(zip(priorities, zones, strict=True)):
            name = f"shop-1-{number}"
            variables = {"PATH": os.environ["PATH"], "POD": name, "QUORATE_AVAILABILITY_ZONE": "label"}
            for one in container["env"]:
                if "_OF_POD_" in one["name"]:
                    # Kubernetes expands these two.
                    parts = (part.replace("$(POD)", name) for part in one["value"].split("$$"))
                    variables[one["name"]] = "$".join(parts)
            lines = subprocess.check_output([*start, "env"], env=variables, text=True).splitlines()
            got = dict(line.split("=", 1) for line in lines)
            assert got["QUORATE_AVAILABILITY_ZONE"] == (zone or "label"), number
            assert got.get("QUORATE_LEADER_PRIORITY", "0") == str(priority), number
    for zone in ("a b", "a\n", "z" * 129, None):
        assert "availabilityZones" in pod(availabilityZones=["a", "b", zone])["error"], zone
    first = pod(leaderPriorities=[1, 0, 0])
    assert first == pod(replicaCount=5, leaderPriorities=[1, 0, 0, 0, 0]), "a new size restarts no pod"
    assert first["metadata"] != pod(leaderPriorities=[0, 1, 0])["metadata"], "a new priority restarts the pods"
    assert pod(leaderPriorities=[0, 0, 0], availabilityZones=["", "", ""]) == pod()


def check_grace_period() -> None:
    """EKS Auto Mode drains a machine for a day. Karpenter deletes a pod that needs longer despite its budget."""
    # The second is a release from before that value.
    for values in ("", "master.majorityWaitSeconds=null"):
        spec = render(values)["StatefulSet"]["spec"]["template"]["spec"]
        wait = int(spec["containers"][0]["lifecycle"]["preStop"]["exec"]["command"][-1])
        assert wait == 22 * 3600 < spec["terminationGracePeriodSeconds"] <= 23 * 3600, values


def check_versions() -> None:
    """`helm template` assumes a recent Kubernetes, but its output must be what the chart renders for 1.31."""
    secrets = "auth.existingSecret=own,clusterSecret.existingSecret=own"
    command = ["helm", "template", CHART, "--set", f"{secrets},{MONITORING},{BACKUPS},networkPolicy.enabled=true"]
    oldest = subprocess.check_output([*command, "--kube-version=1.31.0"], text=True)
    assert re.findall(r"trafficDistribution: (.*)", oldest) == ["PreferClose"]
    for flags in ([], ["--kube-version=1.99.0"]):
        assert subprocess.check_output([*command, *flags], text=True) == oldest, flags


def check_network_policy() -> None:
    objects = render("networkPolicy.enabled=true,networkPolicy.allowExternal=false", BACKUPS)
    policy = objects["NetworkPolicy"]["spec"]
    node, hook = (objects[kind]["spec"]["template"] for kind in ("StatefulSet", "Job"))
    client, other = ({"metadata": {"labels": {label: "true"}}} for label in ("shop-quorate-client", "other"))
    (rule,) = policy["ingress"]
    pods = [node, hook, objects["CronJob"]["spec"]["jobTemplate"]["spec"]["template"], client, other]
    assert [pod for pod in pods for one in rule["from"] if selects(one["podSelector"], pod)] == pods[:-1]
    assert [pod for pod in pods if selects(policy["podSelector"], pod)] == [node]


def check_user() -> None:
    """The image starts as root, so the chart must name a user, or let the entry point change to one."""
    no_pod, no_container = (f"master.{kind}SecurityContext.enabled=false" for kind in ("pod", "container"))
    for values, user, command in [
        ("", 10001, ["quorate"]),
        (no_container, 10001, ["quorate"]),
        (no_pod, 10001, None),
        (f"{no_pod},{no_container}", None, None),
    ]:
        objects = render(values)
        for pod in (objects[kind]["spec"]["template"]["spec"] for kind in ("StatefulSet", "Job")):
            (container,) = pod["containers"]
            context = pod["securityContext"] | container["securityContext"]
            assert (context.get("runAsUser"), container.get("command")) == (user, command), values


def check_files() -> None:
    subprocess.run(["helm", "lint", "--strict", "--quiet", "--kube-version=1.30.0", CHART], check=True)
    is_current = subprocess.check_output([DEPLOY / "build-manifest"]) == (DEPLOY / "kubernetes.yaml").read_bytes()
    assert is_current, "run: src/deploy/build-manifest > src/deploy/kubernetes.yaml"
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    assert chart["version"] == chart["appVersion"] == version, "Chart.yaml has the version of Cargo.toml"


check_files()
check_wrong_values()
check_deleted_values()
check_ports()
check_monitoring()
check_pod_alerts()
check_pod()
check_placement()
check_grace_period()
check_versions()
check_network_policy()
check_user()
check_settings()
check_sizes()
print(f"ok  chart: kubernetes.yaml, {len(WRONG)} wrong values, monitoring, pods, network policy, user, settings, sizes")
