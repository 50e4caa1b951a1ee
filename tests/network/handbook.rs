//! Replays `docs/operations.md`, each section after the fault that it is about.

use std::{
    thread,
    time::{Duration, Instant},
};

use super::machines::{Machine, Network, PATIENCE, is_inside};

const HANDBOOK: &str = include_str!("../../docs/operations.md");
const PREPARE: &str = "mkdir -p /etc/{quorate,cron.daily} /var/lib/quorate && set_clock +0 && \
    mount -t tmpfs -o size=256m none /var/lib/quorate";
const FAULTS: [(&str, &str); 7] = [
    ("Restore", "db1# quorate cli SET name wrong\nOK"),
    ("One node lost", "db3# end KILL"),
    ("Majority lost", "db2# end KILL; rm /var/lib/quorate/*\ndb3# end KILL; rm /var/lib/quorate/*"),
    ("Disk full", "db1# ! cat /dev/zero > /var/lib/quorate/log-1.damaged-1"),
    ("Memory full", "db1# quorate cli CONFIG SET maxmemory 1"),
    ("Clock wrong", "db2# set_clock +3600"),
    ("Replace a machine", "db3# end KILL"),
];
const ABOUT_SHARDS: [&str; 2] = ["Restore with shards", "Replace a machine of a shard"];
const SECOND_SHARD: &str = "\
db1# for host in db4 db5 db6; do scp -p quorate.toml cluster.secret client.password $host:; done
db4,db5,db6# sed -i 's/db1/db4/; s/db2/db5/; s/db3/db6/' quorate.toml
db4,db5,db6# install -m 640 quorate.toml cluster.secret client.password /etc/quorate/
db4,db5,db6# systemctl start quorate && export QUORATE_PASSWORD=$(cat client.password)
db1# quorate shards add db4:9000 --wait
1 active 8192 …";

#[test]
fn each_section_fixes_its_fault() {
    if !is_inside("handbook::each_section_fixes_its_fault") {
        return;
    }
    let Some(mut network) = machines(4) else { return };
    let mut faults = FAULTS.iter().peekable();
    for section in HANDBOOK.split("\n## ").skip(1).filter(|section| !is_about_shards(section)) {
        if let Some((_, fault)) = faults.next_if(|(title, _)| section.starts_with(title)) {
            replay(&mut network, "all# quorate status\nmajority reached: 3 of 3 nodes vote…");
            replay(&mut network, fault);
        }
        replay_section(&mut network, section);
    }
    assert_eq!(faults.next(), None, "each fault has its section");

    // From here on db4 replaces db3.
    let restore = section("Restore").replace("db3", "db4").replace("all#", "db1,db2,db4#");
    replay(&mut network, "db4# export QUORATE_PASSWORD=$(cat /etc/quorate/client.password)");
    replay(&mut network, "db1# quorate cli SET later 1\nOK");
    replay_section(&mut network, &restore);
    replay(&mut network, "db4# quorate cli EXISTS later name\n1");
}

#[test]
fn the_sections_about_shards_fix_their_faults() {
    if !is_inside("handbook::the_sections_about_shards_fix_their_faults") {
        return;
    }
    let Some(mut network) = machines(7) else { return };
    let on_six = |text: &str| text.replace("all#", "db1,db2,db3,db4,db5,db6#");
    replay_section(&mut network, section("Three machines"));
    replay(&mut network, SECOND_SHARD);
    replay_section(&mut network, section("Back up each night"));
    // These two keys are in different shards.
    replay(&mut network, "db1# quorate cli MSET a later b later\nOK");
    replay_section(&mut network, &on_six(section(ABOUT_SHARDS[0])));
    replay(&mut network, &on_six("all# quorate cli EXISTS a b name\n1"));
    replay(&mut network, "db6# end KILL");
    replay_section(&mut network, section(ABOUT_SHARDS[1]));
    replay(&mut network, "db1# quorate members\nepoch …: 3 of 3 nodes vote, 2 needed");
}

/// Returns `None` if a program that `stand_ins.sh` needs is missing.
fn machines(count: usize) -> Option<Network> {
    let mut network = Network::new(count);
    if network
        .machine(1)
        .run("command -v curl && ls /usr/lib/*/faketime/libfaketimeMT.so.1")
        .is_err()
    {
        eprintln!("SKIPPED: curl or libfaketime is not installed");
        return None;
    }
    for number in 1..=count {
        network.machine(number).write("stand_ins.sh", &in_folder(include_str!("stand_ins.sh")));
        replay(&mut network, &format!("db{number}# {PREPARE}"));
    }
    let nightly = in_folder(include_str!("../../src/deploy/backup-nightly"));
    network.machine(1).write("backup-nightly", &nightly);
    Some(network)
}

fn section(title: &str) -> &'static str {
    HANDBOOK.split("\n## ").find(|section| section.lines().next() == Some(title)).expect(title)
}

fn is_about_shards(section: &str) -> bool {
    ABOUT_SHARDS.iter().any(|title| section.starts_with(title))
}

fn replay_section(network: &mut Network, section: &str) {
    for block in section.split("```").skip(1).step_by(2) {
        match block.split_once('\n') {
            Some(("toml", text)) => {
                network.machine(1).write("quorate.toml", &text.replace("/var/", "../../var/"))
            }
            Some(("console", lines)) => replay(network, lines),
            _ => panic!("a block of another kind: {block}"),
        }
    }
}

fn in_folder(text: &str) -> String {
    text.replace("/etc/", "$PWD/etc/")
        .replace("/var/", "$PWD/var/")
        .replace("/usr/share/quorate/", "")
}

/// Runs the commands in `lines`. Each follows a prompt, and may be followed by a line of its expected output.
fn replay(network: &mut Network, lines: &str) {
    let mut lines = lines.lines().peekable();
    while let Some(line) = lines.next() {
        let (host, command) = line.split_once("# ").expect("a prompt");
        let shown = lines.next_if(|next| !next.contains("# "));
        let hosts = if host == "all" { "db1,db2,db3" } else { host };
        for number in (1..=9).filter(|number| hosts.contains(&format!("db{number}"))) {
            run(network.machine(number), command, shown);
        }
    }
}

/// Runs a command that must succeed. With `shown`, repeats it until it prints that line.
fn run(machine: &Machine, command: &str, shown: Option<&str>) {
    let quoted = in_folder(command).replace('\'', r"'\''");
    let start = Instant::now();
    loop {
        let outcome =
            machine.run(&format!("no_proxy='*' timeout 60 bash -c '. ./stand_ins.sh; {quoted}'"));
        match (&outcome, shown) {
            (Ok(_), None) => return,
            (Ok(text) | Err(text), Some(shown)) if has_line(text, shown) => return,
            _ => assert!(shown.is_some() && start.elapsed() < PATIENCE, "{command}: {outcome:?}"),
        }
        thread::sleep(Duration::from_millis(50));
    }
}

/// Whether `shown` is a whole line of the text. `…` stands for anything, and columns may have any width.
fn has_line(text: &str, shown: &str) -> bool {
    let narrow = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    text.lines().any(|line| fits(&narrow(line), &narrow(shown)))
}

fn fits(line: &str, shown: &str) -> bool {
    let Some((head, tail)) = shown.split_once('…') else { return line == shown };
    line.strip_prefix(head).is_some_and(|rest| {
        (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|rest| fits(rest, tail))
    })
}

#[test]
fn a_fragment_is_no_line() {
    let text = "first\nmember   n2: not heard for 12 s\n";
    assert!(has_line(text, "member n2: not heard for … s"));
    assert!(!has_line(text, "member n2") && !has_line(text, "not heard for … s"));
}
