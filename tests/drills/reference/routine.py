"""The procedures for a healthy deployment: settings, restarts, members, passwords and backups."""

import dataclasses
import re
import time

from deployment import ARCHIVE, Deployment, follows
from guides import Section, section
from hosts import HTTP_PORT, kill
from support.cluster import Failed, until

CONFIG = "/etc/quorate/quorate.toml"
SET_ASIDE = 'mv /var/lib/quorate/* "$(mktemp -d /var/lib/quorate.old-XXXX)"'


@follows("monitoring.md", "check-a-cluster-by-hand", "set-up-prometheus", "disasters.md#keep-an-archive")
def monitor(d: Deployment, by_hand: Section, prometheus: Section, archive: Section) -> None:
    d.db1.run(by_hand.inline("quorate status").replace("HOST:PORT", "db2:9000"))
    d.db1.run(by_hand.inline("quorate top") + " --once")
    targets = re.findall(rf'"(\w+):{HTTP_PORT}"', prometheus.file("yaml"))
    ready = [name for name in targets if f"\n{prometheus.inline('quorate_ready')} 1\n" in d.hosts[name].get("/metrics")]
    if ready != [host.name for host in d.near]:
        raise Failed(f"of the targets {targets}, only {ready} are ready")
    d.run(archive, {ARCHIVE: d.archive})


@follows("configuration.md", "change-a-setting", "sizing.md#run-a-cache")
def change_settings(d: Deployment, change: Section, cache: Section) -> None:
    def apply(policy: str) -> None:
        d.run(f"all# {change.inline('quorate config')}\nall# {change.inline('systemctl')}")
        d.run(f"all# quorate cli CONFIG GET maxmemory-policy\n{policy}")

    settings = cache.file("toml")
    for host in d.near:
        host.configure(settings)
    apply("allkeys-lru")
    d.check()
    for host in d.near:
        host.unset(*(line.split()[0] for line in settings.splitlines()))
    apply("noeviction")


@follows("restarts-and-upgrades.md", "stop-a-node", "move-the-leadership")
def restart(d: Deployment, stop: Section, failover: Section) -> None:
    d.run(stop)
    d.run(failover)


@follows("restarts-and-upgrades.md", "upgrade")
def upgrade(d: Deployment, steps: Section) -> None:
    """Both releases are the same program here. `tests/drills/upgrade` has the last release."""
    d.run(steps.take_before("apt install"))
    commands = steps.take_all()
    d.run(dataclasses.replace(command, prompt="far") for command in commands)
    d.run(commands)


@follows("security.md", "change-a-password")
def change_password(d: Deployment, change: Section) -> None:
    d.run(change)
    # The standby logs in again only when its connection has ended.
    d.restart_in_turn(d.near)


@follows("security.md", "locked-out")
def reset_password(d: Deployment, locked_out: Section) -> None:
    d.run("db1# quorate cli ACL SETUSER default resetpass '>forgotten'\nOK")
    d.run("db2# quorate cli PING\nquorate: …WRONGPASS…")
    flag = locked_out.inline("--reset")
    d.db1.run(f"systemctl stop quorate && systemd-run --unit once --uid quorate quorate --config {CONFIG} {flag}")
    d.run("all# quorate cli GET name\njohn")
    d.restart_in_turn(d.near)


@follows("security.md", "tls")
def log_in_with_certificate(d: Deployment, tls: Section) -> None:
    d.configure(d.near, tls.inline("tls-clients"))
    d.run(tls.take("certificate"))
    d.run(f"db1# echo ACL WHOAMI | {tls.take('redis-cli').text}\napp")


@follows("security.md", "keep-users-in-a-file")
def keep_users_in_file(d: Deployment, guide: Section) -> None:
    app = next(line for line in d.db1.call("ACL", "LIST") if line.startswith("user app "))
    users = f"{guide.file('text')}{app}\n"
    for host in d.near:
        for name, text in (("users.acl", users), ("reports.password", "sesame\n")):
            (host.etc / name).touch(0o640)
            (host.etc / name).write_text(text)
    d.configure(d.near, 'acl-file = "users.acl"')
    d.run("all,far# quorate cli --user reports -a sesame GET name\njohn")
    d.run("all,far# quorate cli --user shop -a s3cret GET name\nquorate: NOPERM …")
    d.check()
    for host in d.near:
        host.unset("acl-file")
    d.restart_in_turn(d.near)


@follows("security.md", "change-the-cluster-secret", "renew-a-certificate")
def change_secret(d: Deployment, change: Section, renew: Section) -> None:
    def install() -> None:
        for host in d.near + d.far:
            host.run("install -g quorate -m 640 ../../db1/root/cluster.secret /etc/quorate/next.secret")
            host.run("mv /etc/quorate/next.secret /etc/quorate/cluster.secret")
        d.run(reloaded)

    reloaded = renew.take_all()
    d.db1.run(f"cp -p cluster.secret old.secret && {change.inline('quorate secret')} > cluster.secret")
    d.db1.run("cat old.secret >> cluster.secret")
    install()
    d.check()
    d.db1.run(f"{change.inline('quorate ca')} --secret-file cluster.secret > next.pem && mv next.pem ca.pem")
    d.clients.start(d.near + d.far)
    d.db1.run("quorate ca --secret-file old.secret > old.pem && sed -i '$d' cluster.secret")
    install()
    for host in d.near + d.far:
        until(lambda it=host: d.db1.attempt(f"quorate cli -h {it.name} --cacert old.pem PING")[0], "the old CA ends")


@follows("backups.md", "take-a-backup", "without-a-majority")
def back_up(d: Deployment, take: Section, directory: Section) -> None:
    backup = take.take("backup")
    d.run([backup, take.take("verify")])
    d.db1.call(*take.take("ACL SETUSER").text.split())
    d.run(backup, {"monday": "tuesday", "--from": "--with-users --user backup -a PASSWORD --from"})
    d.run(directory)
    d.run("db1# quorate verify node.backup\nresult intact")


@follows("backups.md", "into-a-running-cluster")
def restore_backup(d: Deployment, restore: Section) -> None:
    # The restore would bring back the keys that the record deletes meanwhile, and it sets back the queues.
    with d.record.paused:
        began = time.time()
        d.run("db1# /etc/cron.daily/quorate\ndb1# quorate cli SET name wrong\nOK")
        d.run(restore)
        d.clients.give_up(began, time.time(), only="BullMQ")


@follows("backups.md", "set-the-whole-cluster-back")
def set_back(d: Deployment, guide: Section) -> None:
    set_cluster_back(d, guide, {})


def set_cluster_back(d: Deployment, guide: Section, words: dict[str, str]) -> None:
    began = time.time()
    d.run("db1# /etc/cron.daily/quorate\ndb1# quorate cli SET later 1\nOK")
    d.record.write_to([])
    d.run(guide.take_before("systemctl start"), words)
    stopped = time.time()
    d.run(guide, words)
    d.run("all# quorate cli EXISTS later name\n1")
    d.accept_loss(d.db1, began, stopped)
    d.follow_links(guide)


@follows(
    "members.md",
    *(
        "prepare-the-new-machine",
        "add-a-node",
        "remove-a-node",
        "replace-a-machine",
        "give-all-nodes-the-same-settings",
    ),
)
def change_members(
    d: Deployment, prepare: Section, add: Section, remove: Section, replace: Section, same: Section
) -> None:
    three = d.near
    d.run(prepare)
    d.run(add)
    d.near = [*three, d.db4]
    d.check()
    d.near = three
    d.record.write_to(three)
    d.run(remove)
    d.check()

    kill([d.db3])
    d.run(replace)
    d.near = [d.db1, d.db2, d.db4]
    d.check()
    d.check_login(d.db4)
    # A backup must also be restored on other machines than those of the first start.
    set_cluster_back(d, section("backups.md#set-the-whole-cluster-back"), {"db3": "db4"})
    d.check()

    d.db1.run(same.inline("quorate members set").replace(" --wait", ""))
    d.db3.run(SET_ASIDE)
    for host in three:
        host.configure('peers = ["db1:9000", "db2:9000", "db3:9000"]\njoin = ["db1:9000", "db2:9000", "db3:9000"]')
    d.db3.run("systemctl start quorate")
    d.db1.run(same.inline("quorate members set"))
    d.db4.run(f"systemctl disable --now quorate && {SET_ASIDE}")
    d.db1.run(same.inline("quorate members --wait"))
    d.near = three
    d.check()
    for host in three:
        host.unset("join")


@follows("members.md", "change-a-nodes-address")
def change_address(d: Deployment, _: Section) -> None:
    disk = d.machine.folder / "disk"
    for old, new in (d.named("db3,db5"), d.named("db5,db3")):
        old.run("quorate can-stop --wait 60 && systemctl stop quorate")
        old.run(f"mkdir -p {disk} && mv /var/lib/quorate/* {disk}")
        new.run(f"mv {disk}/* /var/lib/quorate && cp -p {old.etc}/* /etc/quorate && export QUORATE_CONFIG={CONFIG}")
        new.configure(f'advertise = "{new.name}"')
        new.run("systemctl start quorate")
        d.near = [d.db1, d.db2, new]
        d.check()
        if f"{new.name}:9000" not in [member["name"] for member in d.db1.status()["members"]]:
            raise Failed(f"the members don't include {new.name}")


PROCEDURES = [
    *(monitor, change_settings, restart, upgrade),
    *(change_password, reset_password, log_in_with_certificate, keep_users_in_file, change_secret),
    *(back_up, restore_backup, set_back, change_members, change_address),
]
