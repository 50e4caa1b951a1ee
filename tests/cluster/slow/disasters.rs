//! Replays `docs/operate/disasters.md` and `two-regions.md` from top to bottom, with the settings of the production
//! cluster, which speaks only TLS. `tests/drills/disasters/run` interrupts the same procedures.

use std::{
    fs,
    time::{SystemTime, UNIX_EPOCH},
};

use super::handbook::{DISASTERS, Page};
use crate::{
    common::{Process, free_ports, private_file, wait_until},
    minio::Minio,
};

const PRODUCTION: &str = include_str!("../../../docs/operate/production-cluster.md");
const TWO_REGIONS: &str = include_str!("../../../docs/operate/two-regions.md");
const NEAR: [&str; 3] = ["db1:9000", "db2:9000", "db3:9000"];
const FAR: [&str; 3] = ["far1:9000", "far2:9000", "far3:9000"];

#[test]
fn the_page_recovers_from_each_disaster() {
    let Some(minio) = Minio::start() else { return };
    let page = &mut prepare(DISASTERS);
    page.variables.extend(minio.variables());
    let [archive, drill, restore] = Vec::from_iter(settings(DISASTERS))[..] else {
        panic!("the page has other settings");
    };
    let standby =
        archive.replace("main", "far") + settings(TWO_REGIONS).next().expect("standby-of");
    let near = start(page, NEAR, archive);
    ask(page, NEAR[0], "ACL SETUSER app on '>sesame' '~*' +@all");
    ask(page, NEAR[0], "MSET user:17 right bull:mail:id 70");
    await_archive(page);
    page.run("verify");
    rehearse(page, drill);
    let _far = start(page, FAR, &standby);
    await_copy(page, FAR[0]);

    ask(page, NEAR[1], "FLUSHALL");
    page.run("--exclude");
    page.run("--into-db");
    assert_eq!(ask(page, NEAR[2], "-n 9 GET bull:mail:id"), "70\n");
    ask(page, NEAR[1], "SET user:17 wrong");
    page.run("--changes");
    expect(page, NEAR, "right");

    let _near = lose_all_disks(page, near, archive, restore);
    page.output("demote far1:9000 --standby-of db1:9000 --yes").expect("a new copy");

    ask(page, NEAR[0], "SET user:17 near");
    await_copy(page, FAR[0]);
    expect(page, FAR, "near");
    page.finish();
}

#[test]
fn the_page_switches_between_two_regions() {
    let (page, standby) =
        (&mut prepare(TWO_REGIONS), settings(TWO_REGIONS).next().expect("standby-of"));
    let near = start(page, NEAR, "");
    ask(page, NEAR[0], "ACL SETUSER app on '>sesame' '~*' +@all");
    let far = start(page, FAR, standby);
    await_copy(page, FAR[0]);
    page.run("status");
    for (nodes, value) in [(FAR, "far"), (NEAR, "near")] {
        page.run("promote");
        ask(page, nodes[1], &format!("SET user:17 {value}"));
    }
    page.run("--detach");
    ask(page, FAR[1], "SET user:17 drill");
    expect(page, NEAR, "near");
    page.run("demote");

    drop(near);
    let refusal = page.output("promote far1:9000").expect_err("it needs --force");
    assert!(refusal.contains("The copy is at most"), "{refusal}");
    page.run("--force");
    expect(page, FAR, "near");
    drop(far);
    let _nodes = [start(page, NEAR, ""), start(page, FAR, standby)];
    ask(page, FAR[1], "SET user:17 promoted");
    wait_until("the fence", || {
        page.output("status far1:9000").is_ok_and(|it| it.contains("is fenced"))
    });
    page.run("status");
    page.run("demote");
    expect(page, NEAR, "promoted");
    page.finish();
}

fn rehearse(page: &mut Page, settings: &str) {
    page.replacements.push(("port = 9100", format!("port = {}", free_ports(1)[0])));
    private_file(page.folder.path(), "drill.toml", &page.localize(settings));
    page.run("--data drill");
    let _node = page.start("drill.toml");
    wait_until("the drill", || page.output("cli --config drill.toml EXISTS a").is_ok());
    assert_eq!(page.run("DBSIZE"), "(integer) 2\n");
}

/// Loses the disks once for each way to restore them.
fn lose_all_disks(
    page: &mut Page,
    nodes: Vec<Process>,
    archive: &str,
    restore: &str,
) -> Vec<Process> {
    destroy(page, nodes);
    let nodes = start(page, NEAR, &format!("{archive}{restore}"));
    expect(page, NEAR, "right");

    ask(page, NEAR[0], "SET user:17 second");
    destroy(page, nodes);
    let nodes = start(page, NEAR, archive);
    wait_until("the problem", || {
        page.output("status db1:9000 --json").is_ok_and(|it| it.contains("archive_foreign"))
    });
    page.run("--to");
    expect(page, NEAR, "second");

    await_archive(page);
    page.replacements.push(("2026-03-01T14:30:00Z", now_ms().to_string()));
    page.replacements.push(("/var/lib/quorate", "disks/db2".to_owned()));
    ask(page, NEAR[0], "SET user:17 later");
    destroy(page, nodes);
    page.run("--data");
    let nodes = start(page, NEAR, archive);
    expect(page, NEAR, "second");
    nodes
}

fn prepare(text: &'static str) -> Page {
    let mut page = Page::with_hosts(text, &[NEAR, FAR].concat(), &free_ports(6));
    page.output("secret > cluster.secret").expect("a secret");
    private_file(page.folder.path(), "client.password", "open-sesame\n");
    page.variables.push(("QUORATE_CONFIG", "db1.toml".to_owned()));
    page
}

fn settings(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").filter_map(|block| block.strip_prefix("toml"))
}

fn host(node: &str) -> &str {
    node.trim_end_matches(":9000")
}

/// Starts a cluster with the production settings and `more`, and waits until it serves.
fn start(page: &Page, nodes: [&str; 3], more: &str) -> Vec<Process> {
    let is_shared = |line: &&str| {
        !["port", "data =", "peers", "listen", "http"].iter().any(|key| line.contains(key))
    };
    let shared = Vec::from_iter(settings(PRODUCTION).flat_map(str::lines).filter(is_shared));
    let text = page.localize(&format!("{}\npeers = {nodes:?}{more}", shared.join("\n")));
    assert!(text.contains("tls-only = true"));
    let processes = nodes.map(|node| {
        let (host, port) = (host(node), page.localize(node).replace("localhost:", ""));
        private_file(page.folder.path(), &format!("{host}.toml"), &text);
        Process::spawn(
            page.shell(&format!("exec \"$0\" {port} --config {host}.toml --data disks/{host}")),
        )
    });
    for node in nodes {
        wait_until(node, || page.output(&format!("cli {node} EXISTS a")).is_ok());
    }
    processes.into()
}

fn destroy(page: &Page, nodes: Vec<Process>) {
    await_archive(page);
    drop(nodes);
    for node in NEAR {
        fs::remove_dir_all(page.folder.path().join("disks").join(host(node))).expect("a directory");
    }
}

fn ask(page: &Page, node: &str, words: &str) -> String {
    page.output(&format!("cli -h {node} {words}")).expect(words)
}

/// Checks that the application can log in at each node, and read this value.
fn expect(page: &Page, nodes: [&str; 3], value: &str) {
    for node in nodes {
        let line = format!("cli -h {node} --user app --password sesame GET user:17");
        // A node may still be receiving the users.
        wait_until("a login", || page.output(&line).is_ok());
        assert_eq!(page.output(&line).expect("a value").lines().last(), Some(value));
    }
}

fn await_archive(page: &Page) {
    let goal_ms = now_ms();
    // An idle cluster rarely records that its archive is complete.
    ask(page, NEAR[0], "SET awaited 1");
    ask(page, NEAR[0], "DEL awaited");
    wait_until("an archive with all writes", || {
        let printed = page.output("verify s3://bucket/main --json").unwrap_or_default();
        let report = printed.lines().find_map(|line| line.parse::<serde_json::Value>().ok());
        report.unwrap_or_default()["last_entries"][0]["complete_until_unix_ms"].as_u64()
            > Some(goal_ms)
    });
}

fn await_copy(page: &Page, node: &str) {
    let goal_ms = now_ms();
    wait_until("a standby with all writes", || {
        let (asked_ms, info) = (now_ms(), ask(page, node, "INFO replication"));
        let age = info.lines().find_map(|line| line.strip_prefix("following_age_ms:"));
        age.and_then(|age| age.parse::<u64>().ok())
            .is_some_and(|age_ms| goal_ms + age_ms < asked_ms)
    });
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_millis() as u64
}
