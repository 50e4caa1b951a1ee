"""Metrics, alerts and the dashboard, by promtool and against live nodes.

    monitoring.py PROGRAM [--scrape]     with --scrape a real Prometheus must have data for each panel
"""

import json
import posixpath
import re
import sys
import tempfile
from pathlib import Path
from urllib.parse import quote

from nodes import DEPLOY, ROOT, Node, cluster, get, run, wait
from support.cluster import temporary_machine

ALERTS = DEPLOY / "alerts.yml"
MINUTES = 70
DAY_S = 86400
FROM_ELSEWHERE = {"quorate_backup_time_seconds"}

# By instance, metric and labels: the first value, and what each minute adds.
Series = dict[tuple[str, str, str], tuple[int, int]]


def one(metric: str, first: int, step: int = 0, on: str = "a", **labels: str) -> Series:
    text = ",".join(f'{name}="{value}"' for name, value in labels.items())
    return {(node, metric if metric == "up" else f"quorate_{metric}", text): (first, step) for node in on}


def problem(name: str, value: int = 1, on: str = "a") -> Series:
    return one("problem", value, on=on, problem=name)


def syncs(fast: int) -> Series:
    counts = {"0.004": fast, "0.512": 1000, "+Inf": 1000}
    return {("a", "quorate_log_sync_duration_seconds_bucket", f'le="{le}"'): (0, n) for le, n in counts.items()}


PROBLEMS = ["disk_low", "disk_full", "memory_low", "memory_full", "clock_wrong", "displaced", "no_leader",
            "old_database_numbers", "keys_differ", "shard_down", "shard_behind", "move_stuck", "disk_stalled",
            "archive_behind", "archive_foreign", "leader_busy", "standby_behind", "standby_login",
            "file_refused", "acl_file_differs", "index_failed", "fenced", "former_source_unfenced",
            "member_diverged", "data_damaged", "catch_up_blocked", "zone_has_majority", "lease_lapses",
            "evicts_nothing", "spill_differs", "spill_full", "spill_slow"]
HEALTHY = (
    one("up", 1, on="abc") | one("info", 1, on="abc", version="1") | one("peer_up", 1) | one("peer_lag_seconds", 1)
    | one("ready", 1, on="abc") | one("peer_clock_offset_seconds", 0) | syncs(999) | one("elections_total", 50)
    | one("errors_total", 7, code="INDOUBT") | one("errors_total", 0, 9, code="OOM")
    | one("access_denied_total", 50, 1, reason="auth") | one("access_denied_total", 0, 9, reason="key")
    | one("certificate_expiry_time_seconds", 15 * DAY_S) | one("backup_time_seconds", -DAY_S)
    | {key: value for name in [*PROBLEMS, "no_majority", "stuck"] for key, value in problem(name, 0, "abc").items()}
)
# All alerts that fire, and what differs from a healthy cluster.
CASES: list[tuple[str, Series]] = [
    ("", {}),
    ("NodeDown", one("up", 0)),
    ("NodeDown MajorityLost", one("up", 0, on="abc")),
    ("MemberUnreachable", one("peer_up", 0) | one("peer_lag_seconds", 0, 60) | problem("no_majority")),
    ("ReplicationLag", one("peer_lag_seconds", 40)),
    ("MajorityLost", problem("no_majority", on="ab") | problem("stuck", on="c")),
    ("MajorityLost NoLeader", problem("no_leader", on="abc")),
    *[(name.title().replace("_", ""), problem(name)) for name in PROBLEMS],
    ("", problem("shard_down") | one("ready", 0)),
    ("ClockOffset", one("peer_clock_offset_seconds", -2)),
    ("SlowDisk", syncs(900)),
    ("WritesInDoubt", one("errors_total", 0, 1, code="INDOUBT")),
    ("ManyElections", one("elections_total", 0, 1)),
    ("FailedLogins", one("access_denied_total", 0, 3, reason="auth")),
    ("CertificateExpires", one("certificate_expiry_time_seconds", 13 * DAY_S)),
    ("VersionsDiffer", one("info", 1, on="d", version="2")),
    ("BackupOld", one("backup_time_seconds", -2 * DAY_S)),
]


def rule_test(firing: str, changes: Series) -> object:
    series = [
        {"series": f'{metric}{{job="quorate",instance="{node}",{labels}}}', "values": f"{first}+{step}x{MINUTES}"}
        for (node, metric, labels), (first, step) in (HEALTHY | changes).items()
    ]
    test = {
        "expr": 'group by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": f"{MINUTES}m",
        "exp_samples": [{"labels": f'{{alertname="Quorate{name}"}}', "value": 1} for name in firing.split()],
    }
    return {"interval": "1m", "input_series": series, "promql_expr_test": [test]}


def written(path: Path, content: object) -> Path:
    """JSON is YAML too."""
    path.write_text(json.dumps(content))
    return path


def check_rules(place: Path, queries: list[str]) -> None:
    panels = {"name": "panels", "rules": [{"record": f"p{at}", "expr": query} for at, query in enumerate(queries)]}
    run("promtool", "check", "rules", ALERTS, written(place / "panels.yml", {"groups": [panels]}))
    runbooks = dict(re.findall(r"(?s)alert: Quorate(\w+).*?runbook: docs/(\S+)", ALERTS.read_text()))
    assert set(runbooks) == {name for firing, _ in CASES for name in firing.split()}, "each alert has a case"
    linked = {}
    for page in ("operate/monitoring.md", "develop/weaker-databases.md"):
        for name, link in re.findall(r"\[Quorate(\w+)\]\((\S+)\)", (ROOT / "docs" / page).read_text()):
            linked[name] = page + link if link.startswith("#") else posixpath.normpath(f"{page}/../{link}")
    assert runbooks == linked, "the pages link each runbook"
    tests = {"rule_files": [str(ALERTS)], "evaluation_interval": "5m", "tests": [rule_test(*case) for case in CASES]}
    run("promtool", "test", "rules", written(place / "tests.yml", tests))


def check_metrics(node: Node, queries: list[str]) -> None:
    text = get(node.http, "/metrics")
    run("promtool", "check", "metrics", given=text)
    for name, labels in re.findall(r"(quorate_\w+)(\{.*?\})?", "\n".join([ALERTS.read_text(), *queries])):
        samples = "".join(re.findall(rf"(?m)^{name}[ {{].*", text))
        assert samples or name in FROM_ELSEWHERE, f"the node has no {name}"
        for label, values in re.findall(r'\b(?!job|instance)(\w+)=~?"(.*?)"', labels):
            assert all(f'{label}="{value}"' in samples for value in values.split("|")), f"no {name}{labels}"


def scrape(place: Path, nodes: list[Node], queries: list[str]) -> None:
    targets = [{"targets": [f"127.0.0.1:{node.http}" for node in nodes]}]
    job = {"job_name": "quorate", "scrape_interval": "1s", "static_configs": targets}
    config = written(place / "prometheus.yml", {"scrape_configs": [job]})
    with temporary_machine() as machine:
        port = machine.port()
        machine.start(port, "prometheus", f"--config.file={config}", f"--storage.tsdb.path={place}/tsdb",
                      f"--web.listen-address=127.0.0.1:{port}", "--log.level=error")

        def has_data(query: str) -> bool:
            nodes[0].ask("INCR visits")
            found = json.loads(get(port, f"/api/v1/query?query={quote(query)}"))["data"]["result"]
            return any(series["value"][1] != "NaN" for series in found)

        for query in queries:
            wait(query, lambda: has_data(query))
    print(f"ok  Prometheus has data for {len(queries)} queries")


def certificate_flags(place: Path) -> list[str]:
    """Only a certificate from a file has an expiry among the metrics."""
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30".split()
    ca, ca_key, cert, key = (place / name for name in ("ca", "ca.key", "cert", "key"))
    run(*new, "-subj", "/CN=ca", "-out", ca, "-keyout", ca_key)
    run(*new, "-subj", "/CN=node", "-out", cert, "-keyout", key, "-CA", ca, "-CAkey", ca_key,
        "-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=CA:FALSE")
    return [f"--tls-ca={ca}", f"--tls-cert={cert}", f"--tls-key={key}"]


def main(program: str, place: Path) -> None:
    text = (DEPLOY / "dashboard.json").read_text()
    text = text.replace("$job", "quorate").replace("$instance", ".+").replace("$__rate_interval", "1m")
    queries = [target["expr"] for panel in json.loads(text)["panels"] for target in panel["targets"]]
    check_rules(place, queries)
    with cluster(program, "--max-memory=1gb", *certificate_flags(place)) as nodes:
        for node in nodes:
            node.ask("SELECT eventual", "SET name john")
            wait("clocks are compared", lambda: "clock_offset_seconds{" in get(node.http, "/metrics"))
            check_metrics(node, queries)
        if "--scrape" in sys.argv:
            scrape(place, nodes, queries)
    print(f"ok  metrics, {len(CASES)} cases of alerts, {len(queries)} queries of the dashboard")


with tempfile.TemporaryDirectory() as folder:
    main(sys.argv[1], Path(folder))
