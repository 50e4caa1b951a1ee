"""The procedures of docs/operate/disasters.md and two-regions.md.

Each runs as printed at first. When it comes again, each of its commands, or some nodes, are killed at a random moment.
Either way the command is then repeated. Whenever it exits with 0, the data must match the record of acknowledged
writes, apart from a loss that it has announced.
"""

import json
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime

from deployment import ARCHIVE, Deployment, follows
from guides import Command, Section, section
from hosts import Host, await_serving, kill, leader, start
from interrupt import Success
from record import KINDS, UNWANTED
from routine import SET_ASIDE
from support.cluster import Failed, sleep, until
from support.resp import ErrorReply

PAGE, REGIONS = "disasters.md", "two-regions.md"
# The most that the loss of all disks may cost.
ARCHIVE_LOSS_SECONDS = 5
SPARE_DB = 9
OTHER_REGION = {"db1": "far1", "far1": "db1"}


def successes(d: Deployment, step: str, command: Command, **clusters: list[Host]) -> Iterator[Success]:
    line = command.text + (" --yes" if "quorate undo" in command.text else "")
    return d.interrupter.successes(step, d.machines_of(command)[0], line, lambda: d.run(command), **clusters)


@follows(PAGE, "a-mistake", "recover-a-job-queue", "recover-an-overwritten-key", "security.md#audit-trail")
def undo(d: Deployment, mistake: Section, queue: Section, key: Section, audit: Section) -> None:
    record, random = d.record, d.interrupter.random
    d.db1.call("SET", "user:17", "right")
    # A repeated undo must not go on to this earlier flush.
    d.run(f"db1# quorate cli -n 5 SET {UNWANTED} 1\ndb1# quorate cli -n 5 FLUSHDB")
    sleep(1 + random.random())
    with record.paused:
        flush = random.choice(["FLUSHALL", "FLUSHDB"]) if "undo" in d.interrupter.durations else "FLUSHALL"
        flushed_at = time.time()
        d.db2.call(flush)
        # Deleting a flushed key changes nothing, so the key would rightly come back.
        record.kinds, record.job_dbs = ("job", "append"), ()
    # The jobs that were waiting go to the spare database, where this application has no worker.
    d.clients.give_up(flushed_at - 2, time.time() + 2, only="BullMQ")
    record.write_to(d.near)
    line = re.sub(r'(user|address)="[^"]*"', r"\1=…", audit.file("text").strip()).replace("FLUSHALL", flush)
    d.run_at(d.db2, Command("db2", "grep -h audit $LOG", (f"…{line}",)))

    for _ in successes(d, "undo", mistake.take("--exclude").with_any_numbers(), cluster=d.near):
        record.check(leader(d.near))
        d.run(f"db1# quorate cli -n 5 EXISTS {UNWANTED}\n0")
        # The keys are back, so the next run must respect their deletion.
        record.kinds = KINDS
    record.job_dbs = (0, SPARE_DB)
    for _ in successes(d, "undo --into-db", queue.take(f"--into-db {SPARE_DB}"), cluster=d.near):
        record.check(leader(d.near))
    d.db2.call("SET", "user:17", "wrong")
    d.run(key)
    d.run("all# quorate cli GET user:17\nright")


@follows(PAGE, "merge-a-key-that-was-written-again")
def merge_key(d: Deployment, guide: Section) -> None:
    with d.db1.connect() as connection:
        connection.call("SADD", "tags", "old")
        deleted_at = time.time()
        connection.call("DEL", "tags")
        connection.call("SADD", "tags", "new")
        since = f"{datetime.fromtimestamp(deleted_at, UTC):%FT%TZ}"
        d.db1.run(f"quorate undo db1:9000 --all --since {since} --match tags --into-db 15 --yes")
        for command in guide.take_all():
            connection.call(*command.text.split())
        if (members := sorted(connection.call("SMEMBERS", "tags"))) != ["new", "old"]:
            raise Failed(f"the merged set has {members}")
    d.db1.run("quorate cli -n 15 FLUSHDB")


@follows(PAGE, "rehearse-a-restore")
def rehearse_restore(d: Deployment, guide: Section) -> None:
    (d.db4.home / "drill.toml").write_text(guide.file("toml"))
    d.db4.run("unset QUORATE_CONFIG")
    d.db4.run(f"cp -p {d.db1.home}/client.password . && export $(cat {d.db1.home}/s3.env)")
    keys_min = d.db1.call("DBSIZE") // 2
    d.run_at(d.db4, guide.take("restore").replace({ARCHIVE: d.archive}))
    d.db4.run(f"launch {guide.take('drill.toml').text}")
    count = guide.take("DBSIZE").with_any_numbers().replace({"cli ": "cli --no-raw "})
    d.run_at(d.db4, count, lambda output: int(output.split()[-1]) > keys_min)
    d.run(f"db4# quorate cli -p 9100 --user app --password-file {d.db1.home}/app.password GET name\njohn")
    d.db4.run("stop && rm -r drill")


class LostDisks:
    """The cluster has lost all its disks under load."""

    def __init__(self, d: Deployment) -> None:
        self.deployment, random = d, d.interrupter.random
        if random.random() < 0.5:
            # Another node has to continue the archive.
            leading = leader(d.near)
            kill([leading])
            start([leading])
        sleep(ARCHIVE_LOSS_SECONDS + 0.5 + random.random())
        self.lost_at = time.time()
        kill(d.near)
        d.record.write_to([])
        d.run("all# rm -r /var/lib/quorate/* && rm -f /dev/shm/*")
        self.ended_at = time.time()
        self.verified = json.loads(d.db1.run(f"quorate verify {d.archive} --json 2>/dev/null"))
        # The standby has these writes, but the archive need not.
        d.record.safe_until = 0

    def check(self, host: Host, report: dict) -> None:
        # A repeated restore may read the archive of the restored cluster, which says nothing about the loss.
        lost, ends = self.verified["last_entries"][0]["cluster"], (report or self.verified)["last_entries"]
        claims = [end["complete_until_unix_ms"] / 1000 for end in ends if end["cluster"] == lost]
        self.deployment.accept_loss(host, max([self.lost_at - ARCHIVE_LOSS_SECONDS, *claims]), self.ended_at)

    def finish(self, guide: Section) -> None:
        d = self.deployment
        await_serving(d.near)
        self.check(leader(d.near), self.verified)
        d.follow_links(guide)
        d.check()


def restore_at_start(d: Deployment, guide: Section) -> None:
    def forms_within(seconds: float) -> bool:
        with suppress(Failed):
            until(lambda: all(host.status().get("ready") for host in d.near), "the cluster forms", seconds)
            return True
        return False

    lost, random = LostDisks(d), d.interrupter.random
    victims = random.sample(d.near, random.randint(1, len(d.near)))
    start(d.near)
    if d.interrupter.await_moment("the restore at the start", f"{len(victims)} of the nodes", forms_within):
        kill(victims)
        start(victims)
    lost.finish(guide)


def restore_into_cluster(d: Deployment, guide: Section) -> None:
    """The nodes form an empty cluster, because they are given their archive too late."""
    lost, archive = LostDisks(d), d.archive
    for host in d.near:
        host.unset("archive")
    start(d.near)
    await_serving(d.near)
    d.configure(d.near, f'archive = "{archive}"')
    until(lambda: guide.inline("archive_foreign") in d.db1.problems(), "the status names the archive")
    for success in successes(d, "restore --to", guide.take("--to").replace({ARCHIVE: d.archive}), cluster=d.near):
        lost.check(leader(d.near), success.report)
    # The restore has set back the queue, which the application used meanwhile.
    d.clients.give_up(lost.ended_at, time.time(), only="BullMQ")
    lost.finish(guide)


def restore_into_directory(d: Deployment, guide: Section) -> None:
    lost, reader = LostDisks(d), d.hosts["db7"]
    host = d.interrupter.random.choice(d.near)
    line = guide.take("--before").text.partition(" --before")[0].replace(ARCHIVE, d.archive)
    for success in successes(d, "restore --data", Command(host.name, line)):
        # A node that ran on the directory itself would keep the command from being repeated.
        host.run(f"cp -a /var/lib/quorate {reader.home}/copy")
        logins = f"--secret-file {host.etc}/cluster.secret --password-file {host.etc}/client.password"
        reader.run(f"launch quorate 9000 --data copy --listen 0.0.0.0 --advertise db7 --http 0.0.0.0:9121 {logins}")
        await_serving([reader])
        lost.check(reader, success.report)
        reader.run("stop && rm -r copy")
    start(d.near)
    lost.finish(guide)


def restore_in_each_way(d: Deployment, lost: Section) -> None:
    restore_at_start(d, lost)
    restore_into_cluster(d, lost)
    restore_into_directory(d, section(f"{PAGE}#return-to-an-earlier-time"))


@follows(PAGE, "all-disks-lost")
def restore_from_s3(d: Deployment, guide: Section) -> None:
    restore_in_each_way(d, guide)


@follows(PAGE, "all-disks-lost")
def restore_from_directory(d: Deployment, guide: Section) -> None:
    """The archive in S3 misses these restores, so the cluster returns to S3 with a new prefix."""
    folder = d.machine.folder / f"archive-{time.time_ns()}"
    folder.mkdir()
    d.configure(d.near, f'archive = "{folder}"')
    restore_in_each_way(d, guide)
    d.configure(d.near, f'archive = "{ARCHIVE}-{time.time_ns()}"')


@follows(PAGE, "return-to-an-earlier-time")
def return_to_earlier_time(d: Deployment, guide: Section) -> None:
    d.record.write_to([])
    sleep(1)
    moment = datetime.now(UTC).replace(microsecond=0)
    d.run("db1# quorate cli SET name later\nOK")
    d.await_archive()
    d.run(f"all# systemctl stop quorate\nall# {SET_ASIDE}")
    d.clients.give_up(moment.timestamp(), time.time())
    command = guide.take("--before")
    d.run(command, {command.text.split()[-1]: f"{moment:%FT%TZ}", ARCHIVE: d.archive})
    d.run("all# systemctl start quorate\nall# quorate cli GET name\njohn")
    d.follow_links(guide)


def check_closed(hosts: list[Host]) -> None:
    for host in hosts:
        try:
            reply = host.call("SET", UNWANTED, "1")
        except ErrorReply as error:
            reply = str(error)
        if not reply.startswith("READONLY"):
            raise Failed(f"a closed cluster answers a write with {reply!r}")


def await_problem(hosts: list[Host], name: str, exit_code: int) -> None:
    """Waits until `quorate status` names this problem at every node, and ends with this code."""

    def reports(host: Host) -> bool:
        code, output = host.attempt("quorate status --json 2>/dev/null")
        problems = json.loads(output or "{}").get("problems", [])
        return code == exit_code and name in [problem["name"] for problem in problems]

    until(lambda: all(map(reports, hosts)), f"the status names {name}, with exit code {exit_code}")


def switch_once(d: Deployment, step: str, command: Command) -> None:
    source, standby = d.near, d.far
    # The record tries both sides, so a write is lost if both are ever open.
    d.record.write_to(source + standby)
    for _ in successes(d, step, command, source=source, standby=standby):
        check_closed(source)
        d.clients.await_writes()
        d.record.write_to(source + standby)
        d.record.check(leader(standby))
    d.swap_regions()
    d.check()


@follows(REGIONS, "keep-a-standby", "switch")
def switch(d: Deployment, keep: Section, guide: Section) -> None:
    d.run(keep)
    switch_once(d, "promote", guide.take("promote far1"))
    switch_once(d, "promote back", guide.take("promote db1"))


@follows(REGIONS, "rehearse", "copy-the-source-anew")
def rehearse_switch(d: Deployment, guide: Section, anew: Section) -> None:
    d.clients.start(d.near)
    d.run(guide.take("--detach"))
    d.far[1].call("SET", "name", "drill")
    d.run("all# quorate cli GET name\njohn")
    d.run(guide)
    d.run("far# quorate cli GET name\njohn")
    d.run(anew)
    d.clients.start(d.near + d.far)


@contextmanager
def lost(hosts: list[Host], is_silent: bool) -> Iterator[None]:
    """Kills these nodes, and starts them again at the end. If their loss is silent, no client is told of it."""
    for host in hosts:
        host.plug(not is_silent)
    kill(hosts)
    yield
    for host in hosts:
        host.plug(True)
    start(hosts)


def force_once(d: Deployment, guide: Section, words: dict[str, str], is_silent: bool) -> None:
    record, source, standby = d.record, d.near, d.far
    force, status, demote = (guide.take(part).replace(words) for part in ("--force", "status", "demote"))
    # A standby that is down for the last writes is sure to lack them.
    absent = d.interrupter.random.choice([standby, []])
    sleep(d.interrupter.random.random())
    kill(absent)
    record.write_to(source)
    with lost(source, is_silent):
        record.write_to([])
        ended_at, keys_of_source = time.time(), record.new_keys()
        start(absent)
        await_serving(standby)
        code, refusal = standby[0].attempt(force.text.replace(" --force", ""))
        if code == 0 or "The copy is at most" not in refusal:
            raise Failed(f"without its source and without --force, promote ends with {code}: {refusal}")
        check_closed(standby)
        for success in successes(d, "promote --force", force, standby=standby):
            # A run that finds the cluster open names no age.
            age_ms = success.report.get("age_ms")
            d.accept_loss(leader(standby), 0 if age_ms is None else success.began_at - age_ms / 1000, ended_at)
            d.clients.await_writes()
            record.write_to(standby)
        await_problem(standby, "former_source_unfenced", 0)
        # A promotion outlasts a restart, whatever `standby-of` says.
        kill(standby)
        start(standby)
        await_serving(standby)
        d.clients.await_writes()

    # The source must be fenced without any command, and still have its keys.
    await_problem(source, "fenced", 1)
    await_problem(standby, "former_source_fenced", 0)
    check_closed(source)
    if (found := leader(source).call("EXISTS", *keys_of_source)) != len(keys_of_source):
        raise Failed(f"the fenced cluster has only {found} of the {len(keys_of_source)} keys that it acknowledged")
    d.run(status)
    for success in successes(d, "demote", demote, source=standby, standby=source):
        check_closed(source)
        record.check_until(leader(source), success.began_at)
    d.swap_regions()
    d.check()


@follows(REGIONS, "a-region-lost")
def lose_both_regions_in_turn(d: Deployment, guide: Section) -> None:
    """The second loss comes while the clients have not yet found the Sentinels of the region that has returned."""
    force_once(d, guide, {}, is_silent=False)
    force_once(d, section(guide.name), OTHER_REGION, is_silent=True)


@follows(REGIONS, "a-region-lost")
def lose_region(d: Deployment, guide: Section) -> None:
    force_once(d, guide, {}, is_silent=True)
    switch_once(d, "promote back", section(f"{REGIONS}#switch").commands[-1])


PROCEDURES = [
    *(undo, merge_key, rehearse_restore, switch, rehearse_switch, lose_both_regions_in_turn),
    *(return_to_earlier_time, restore_from_s3),
]
# These come again, and are then interrupted.
INTERRUPTED = [undo, switch, lose_region, restore_from_s3, restore_from_directory]
