"""The procedures of docs/operate/failures.md and slow.md, each after the fault that it is about."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import count

from deployment import Deployment, follows
from guides import Section
from hosts import Host, await_serving, kill, leader, start
from routine import CONFIG, SET_ASIDE
from support.cluster import Failed, sleep, until
from support.resp import ErrorReply

PAGE = "failures.md"
SLOW_SCRIPT = "for i = 1, 2e7 do end return redis.call('INCR', KEYS[1])"
# The pause of a well-behaved client after each request.
PAUSE_SECONDS = 0.02
# Three quarters of the delay in `slow_disk.c`.
SLOW_DISK_MS = 112


@follows(PAGE, "one-node-lost")
def lose_node(d: Deployment, guide: Section) -> None:
    kill([d.db3])
    d.run(guide)


@follows(PAGE, "majority-lost")
def lose_majority(d: Deployment, guide: Section) -> None:
    began = time.time()
    d.record.write_to([])
    d.record.wait_for(d.db1)
    kill([d.db2, d.db3])
    d.run("db2,db3# rm /var/lib/quorate/*")
    # The applications' last writes may not have reached db1.
    d.clients.give_up(began, time.time())
    d.run(guide)
    d.follow_links(guide)


@follows(PAGE, "damaged-files")
def damage_files(d: Deployment, guide: Section) -> None:
    d.record.write_to([])
    d.record.wait_for(d.db3)
    kill([d.db3])
    began = time.time()
    d.run("db1# for key in doomed one two three; do quorate cli SET $key 1; done\nOK")
    kill([d.db1, d.db2])
    d.clients.give_up(began, time.time())
    d.run("db1,db2# LC_ALL=C sed -i s/doomed/DOOMED/ /var/lib/quorate/log-*\nall# systemctl start quorate")
    d.run(guide)
    d.follow_links(guide)
    # The status shows the damage for an hour, or until a restart.
    d.restart_in_turn(d.near)


@follows(PAGE, "disk-full")
def fill_disk(d: Deployment, guide: Section) -> None:
    d.run("db1# ! cat /dev/zero > /var/lib/quorate/export.csv")
    d.run(guide)
    d.db1.run("rm /var/backups/quorate/export.csv")


@follows(PAGE, "memory-full")
def fill_memory(d: Deployment, guide: Section) -> None:
    d.run("db1# quorate cli CONFIG SET maxmemory 1")
    d.run(guide)


@follows(PAGE, "clock-wrong")
def set_clock_wrong(d: Deployment, guide: Section) -> None:
    d.run("db2# set_clock +3600")
    d.run(guide)


@follows(PAGE, "slow-disk")
def raise_timeout(d: Deployment, guide: Section) -> None:
    d.run(guide)
    d.check()
    for host in d.near:
        host.unset("suspect-timeout")
    d.restart_in_turn(d.near)


@follows(PAGE, "a-wrong-directory")
def mount_wrong_directory(d: Deployment, _: Section) -> None:
    """db3 gets the disk of the standby's third node."""
    disk = d.machine.folder / "other-disk"
    d.far[2].run(f"systemctl stop quorate && cp -a /var/lib/quorate {disk} && systemctl start quorate")
    d.record.write_to([d.db1, d.db2])
    d.db3.run(f"systemctl stop quorate && {SET_ASIDE} && mv {disk}/* /var/lib/quorate")
    start([d.db3])
    until(lambda: not d.db3.is_running() or "displaced" in d.db3.problems(), "db3 refuses the directory")
    d.db3.run(f"systemctl stop quorate && {SET_ASIDE}")
    d.db3.configure('join = ["db1:9000"]')
    d.db3.run("systemctl start quorate")
    await_serving(d.near)
    d.db3.unset("join")


@follows(PAGE, "diverged-logs")
def diverge(d: Deployment, guide: Section) -> None:
    """db2 returns with an older copy, and forms a majority with db3, which has missed the same writes."""
    d.record.write_to([])
    d.record.wait_for(d.db3)
    d.db3.run("systemctl stop quorate")
    d.db2.run("systemctl stop quorate && cp -a /var/lib/quorate copy && systemctl start quorate")
    d.run("db1# quorate cli SET side earlier\nOK\ndb1,db2# systemctl stop quorate")
    parted = time.time()
    d.db2.run(f"{SET_ASIDE} && mv copy/* /var/lib/quorate && rmdir copy && rm -f /dev/shm/*")
    d.run("db2,db3# systemctl start quorate\ndb3# quorate cli SET side later\nOK\ndb1# systemctl start quorate")
    d.run(f"db1# quorate status\n…{guide.inline('the logs have')}…")
    d.run(f"all# systemctl stop quorate\ndb2,db3# {SET_ASIDE}")
    d.clients.give_up(parted, time.time())
    d.db1.run(f"systemd-run --unit once --uid quorate quorate --config {CONFIG} {guide.inline('--cold-start')}")
    d.run("db2,db3# systemctl start quorate\nall# quorate cli GET side\nearlier")
    d.follow_links(guide)
    await_serving(d.near)
    d.restart_in_turn(d.near)


@contextmanager
def load(
    host: Host, name: str, pause: float, request: Callable[[int], list], login: tuple = ()
) -> Iterator[threading.Thread]:
    """A client that sends one request after another, until it gets an error or the context ends."""
    is_over = threading.Event()

    def send() -> None:
        with suppress(OSError, ErrorReply), host.connect() as connection:
            connection.call("CLIENT", "SETNAME", name)
            if login:
                connection.call("AUTH", *login)
            for number in count():
                connection.call(*request(number))
                if is_over.wait(pause):
                    return

    thread = threading.Thread(target=send)
    thread.start()
    try:
        yield thread
    finally:
        is_over.set()
        thread.join()


@follows("slow.md", "it-is-slow", "a-slow-script-or-command", "a-hot-key", "a-noisy-client", "a-slow-disk")
def find_delays(d: Deployment, first: Section, script: Section, hot: Section, noisy: Section, disk: Section) -> None:
    def observe(guide: Section, part: str, names_cause: Callable[[str], object] = lambda _: True) -> None:
        # The page shows replies as they appear at a terminal.
        command = guide.take(part).with_any_numbers().replace({"cli ": "cli --no-raw "})
        d.run_at(d.db2, command, names_cause)

    def first_row_ends_with(end: str) -> Callable[[str], bool]:
        return lambda table: "".join(table.splitlines()[1:2]).endswith(end)

    def names_slow_disks(report: str) -> bool:
        line = next((line for line in report.splitlines() if line.startswith("A write to the disk")), "")
        return [float(word) > SLOW_DISK_MS for word in line.split() if word[0].isdigit()] == [False, True, True]

    if leader(d.near) is not d.db1:
        d.db1.run("quorate failover --to db1:9000")
    d.run("all# quorate cli LATENCY RESET")
    with ExitStack() as stack:
        stack.enter_context(load(d.db2, "victim", PAUSE_SECONDS, lambda number: ["SET", f"user:{number % 9}", "x"]))
        with load(d.db3, "reports", PAUSE_SECONDS, lambda _: ["EVAL", SLOW_SCRIPT, 1, "report"]):
            observe(first, "DOCTOR")
            observe(script, "SLOWLOG", lambda entry: "2e7" in entry)
            observe(script, "SLOWLOG", lambda entry: "2e7" in entry)
        with ExitStack() as inner:
            counters = [
                inner.enter_context(load(it, "counter", PAUSE_SECONDS, lambda _: ["INCR", "visits"])) for it in d.near
            ]
            observe(hot, "--view keys", first_row_ends_with(" visits"))
            d.run("db3# quorate cli ACL SETUSER crawler on '>sesame' '~*' +@all\nOK")
            crawler = inner.enter_context(
                load(d.db3, "import", 0, lambda it: ["GET", f"page:{it}"], ("crawler", "sesame"))
            )
            observe(noisy, "--view clients", first_row_ends_with(" import"))
            d.run(noisy, {"cli ": "cli --no-raw "})
            until(lambda: not crawler.is_alive(), "the noisy client ends")
            d.run("db3# quorate cli --user crawler -a sesame PING\nquorate: …WRONGPASS…")
            if not all(counter.is_alive() for counter in counters):
                raise Failed("other clients were disconnected too")
        for host in (d.db1, d.db3):
            (host.home / "slow").touch()
            stack.callback((host.home / "slow").unlink)
        # Without this, the script would dominate the report for a minute.
        d.db2.call("LATENCY", "RESET")
        sleep(1)
        observe(disk, "DOCTOR", names_slow_disks)


PROCEDURES = [
    *(find_delays, lose_node, fill_disk, fill_memory, set_clock_wrong, raise_timeout),
    *(mount_wrong_directory, lose_majority, damage_files, diverge),
]
