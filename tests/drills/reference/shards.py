"""The procedures of docs/operate/shards.md: the deployment gets a second shard, and loses it again."""

from deployment import Deployment, follows
from guides import Section
from hosts import await_serving, kill, start
from routine import SET_ASIDE

SECOND_SHARD = """
db1# for host in db4 db5 db6; do scp -p quorate.toml cluster.secret client.password s3.env $host:; done
db4,db5,db6# sed -i 's/db1/db4/; s/db2/db5/; s/db3/db6/' quorate.toml
db4,db5,db6# install -g quorate -m 640 quorate.toml cluster.secret client.password s3.env /etc/quorate/
db4,db5,db6# systemctl enable --now quorate && export QUORATE_CONFIG=/etc/quorate/quorate.toml
"""
CROSS_SLOTS = """
db2,db3# quorate cli BRPOP queue:high queue:low 0.01
db1# quorate cli EVAL "return redis.call('get','settings')" 0
"""


@follows(
    "shards.md",
    *("check-your-application-first", "add-a-shard", "pause-or-slow-down-resharding", "failures"),
    *("restore-with-shards", "replace-a-machine-of-a-shard", "remove-a-shard"),
)
def add_and_remove_shard(d: Deployment, *guides: Section) -> None:
    count, add, pause, failures, restore, replace, remove = guides
    db4, db5, db6, db7 = d.named("db4,db5,db6,db7")
    d.run(SECOND_SHARD, {"s/db1/db4/;": f"s,s3://bucket/main,{d.archive},; s/db1/db4/;"})
    await_serving([db4, db5, db6])
    d.run("all# quorate cli CONFIG RESETSTAT")
    d.run(CROSS_SLOTS)
    d.run(f"db1# {count.inline('quorate shards')} || true\n…BRPOP…")
    d.run(add)
    d.second_shard = [db4, db5, db6]
    d.check()
    d.run(pause)

    kill([db6])
    d.run(failures.take("status"))
    kill([db5])
    d.run(failures)
    start([db5, db6])
    d.check()

    # Clients are kept away until the end.
    d.clients.stop()
    d.record.write_to([])
    # These two keys are in different shards.
    d.run("db1# /etc/cron.daily/quorate\ndb1# quorate cli MSET a later b later\nOK")
    d.run(restore)
    d.run("all# quorate cli EXISTS a b name\n1")
    d.follow_links(restore)
    d.clients.start(d.near + d.far)
    d.check()
    d.check_login(db5)

    kill([db6])
    d.run(replace.take_before("sed"))
    db7.run(f"sed -i 's,^archive .*,archive = \"{d.archive}\",' quorate.toml")
    db7.run("export QUORATE_CONFIG=/etc/quorate/quorate.toml")
    d.run(replace)
    d.run("db1# quorate members\nepoch …: 3 of 3 nodes vote, 2 needed")
    d.second_shard = [db4, db5, db7]
    d.check()

    d.run(remove)
    d.second_shard = []
    d.run(f"db4,db5,db6,db7# systemctl disable --now quorate && {SET_ASIDE}")


PROCEDURES = [add_and_remove_shard]
