//! Replays the commands in `docs/operate` on the production cluster, each section after the fault that it is about.

use std::{
    fs,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use crate::machines::{Machine, Network, PATIENCE, is_inside};

/// A page of the manual, and the title of one of its sections.
type Section = (&'static str, &'static str);

const CLUSTER: &str = "operate/production-cluster.md";
const BACKUPS: &str = "operate/backups.md";
const FAILURES: &str = "operate/failures.md";
const MEMBERS: &str = "operate/members.md";
const RESTARTS: &str = "operate/restarts-and-upgrades.md";
const SECURITY: &str = "operate/security.md";
const SHARDS: &str = "operate/shards.md";

const CREATE_USER: Section = (CLUSTER, "Create a user for the application");
const BACK_UP: Section = (BACKUPS, "Back up each night");
const RESTORE: Section = (BACKUPS, "Restore");
const RESTORE_SHARDS: Section = (SHARDS, "Restore with shards");
const REPLACE_IN_SHARD: Section = (SHARDS, "Replace a machine of a shard");

const SET_UP: [Section; 3] =
    [(CLUSTER, "Start the nodes"), CREATE_USER, (CLUSTER, "Check the cluster")];
/// The sections for one shard in the order of their replay, each with the commands that cause its fault.
const STEPS: [(Section, Option<&str>); 18] = [
    ((RESTARTS, "Stop a node"), None),
    ((RESTARTS, "Move the leadership"), None),
    (BACK_UP, None),
    (RESTORE, Some("db1# quorate cli SET name wrong\nOK")),
    ((FAILURES, "One node lost"), Some("db3# end KILL")),
    ((FAILURES, "Majority lost"), Some("db2,db3# end KILL; rm /var/lib/quorate/*")),
    ((FAILURES, "Damaged files"), Some(DAMAGE_ALL_COPIES)),
    ((FAILURES, "Disk full"), Some("db1# ! cat /dev/zero > /var/lib/quorate/log-1.damaged-1")),
    ((FAILURES, "Memory full"), Some("db1# quorate cli CONFIG SET maxmemory 1")),
    ((FAILURES, "Clock wrong"), Some("db2# set_clock +3600")),
    ((FAILURES, "Slow disk"), None),
    ((SECURITY, "Change a password"), None),
    ((SECURITY, "Renew a certificate"), Some("db1# echo >>/etc/quorate/cluster.secret")),
    ((RESTARTS, "Upgrade"), None),
    ((MEMBERS, "Prepare the new machine"), None),
    ((MEMBERS, "Add a node"), None),
    ((MEMBERS, "Remove a node"), None),
    ((MEMBERS, "Replace a machine"), Some("db3# end KILL")),
];

const DAMAGE_ALL_COPIES: &str = "\
db3# end KILL
db1# for key in doomed one two three; do quorate cli SET $key 1; done
OK
db1,db2# end KILL; LC_ALL=C sed -i s/doomed/DOOMED/ /var/lib/quorate/log-*
all# systemctl start quorate";
const PREPARE: &str = "mkdir -p /etc/{quorate,cron.daily} /var/lib/quorate && set_clock +0 && \
    mount -t tmpfs -o size=256m none /var/lib/quorate";
const SECOND_SHARD: &str = "\
db1# for host in db4 db5 db6; do scp -p quorate.toml cluster.secret client.password $host:; done
db4,db5,db6# sed -i 's/db1/db4/; s/db2/db5/; s/db3/db6/' quorate.toml
db4,db5,db6# install -m 640 quorate.toml cluster.secret client.password /etc/quorate/
db4,db5,db6# systemctl start quorate && export QUORATE_CONFIG=/etc/quorate/quorate.toml
db1# quorate shards add db4:9000 --wait
1 active 8192 …";

#[test]
fn each_section_fixes_its_fault() {
    if !is_inside("slow::handbook::each_section_fixes_its_fault") {
        return;
    }
    let Some(mut network) = production_cluster(4) else { return };
    for ((page, title), fault) in STEPS {
        println!("{page}: {title}");
        if let Some(fault) = fault {
            replay(&mut network, "all# quorate status\nmajority reached: 3 of 3 nodes vote…");
            check_as_application(&mut network, "db3");
            replay(&mut network, fault);
        }
        replay_section(&mut network, &section(page, title));
    }

    // From here on db4 replaces db3.
    check_as_application(&mut network, "db4");
    let restore =
        section(RESTORE.0, RESTORE.1).replace("db3", "db4").replace("all#", "db1,db2,db4#");
    replay(&mut network, "db1# quorate cli SET later 1\nOK");
    replay_section(&mut network, &restore);
    replay(&mut network, "db4# quorate cli EXISTS later name\n1");
    check_as_application(&mut network, "db4");
}

#[test]
fn the_sections_about_shards_fix_their_faults() {
    if !is_inside("slow::handbook::the_sections_about_shards_fix_their_faults") {
        return;
    }
    let Some(mut network) = production_cluster(7) else { return };
    let on_six = |text: &str| text.replace("all#", "db1,db2,db3,db4,db5,db6#");
    replay(&mut network, SECOND_SHARD);
    replay_section(&mut network, &section(BACK_UP.0, BACK_UP.1));
    // These two keys are in different shards.
    replay(&mut network, "db1# quorate cli MSET a later b later\nOK");
    replay_section(&mut network, &on_six(&section(RESTORE_SHARDS.0, RESTORE_SHARDS.1)));
    replay(&mut network, &on_six("all# quorate cli EXISTS a b name\n1"));
    check_as_application(&mut network, "db5");
    replay(&mut network, "db6# end KILL");
    replay_section(&mut network, &section(REPLACE_IN_SHARD.0, REPLACE_IN_SHARD.1));
    replay(&mut network, "db1# quorate members\nepoch …: 3 of 3 nodes vote, 2 needed");
}

#[test]
fn every_command_with_a_prompt_is_replayed() {
    let mut replayed = Vec::from(SET_UP);
    replayed.extend(STEPS.map(|(step, _)| step));
    replayed.extend([RESTORE_SHARDS, REPLACE_IN_SHARD]);
    for (page, title) in &replayed {
        assert!(has_prompt(&section(page, title)), "{page}: {title} has no commands");
    }
    for file in fs::read_dir(docs().join("operate")).expect("a folder") {
        let page = format!("operate/{}", file.expect("a file").file_name().to_string_lossy());
        for text in read(&page).split("\n## ").filter(|text| has_prompt(text)) {
            let title = text.lines().next().expect("a title");
            let is_listed = replayed.iter().any(|step| step.0 == page && step.1 == title);
            assert!(is_listed, "{page}: {title} is not replayed");
            for (kind, block) in blocks(text) {
                assert!(
                    kind == "console" || !has_prompt(block),
                    "{page}: not a console block: {block}"
                );
            }
        }
    }
}

/// Starts the cluster on the first three of `count` machines.
/// Returns `None` if a program that `stand_ins.sh` needs is missing.
fn production_cluster(count: usize) -> Option<Network> {
    let mut network = Network::new(count);
    if network
        .machine(1)
        .run("command -v curl && ls /usr/lib/*/faketime/libfaketimeMT.so.1")
        .is_err()
    {
        crate::skip::skip("curl or libfaketime is not installed");
        return None;
    }
    for number in 1..=count {
        network.machine(number).write("stand_ins.sh", &in_folder(include_str!("stand_ins.sh")));
        replay(&mut network, &format!("db{number}# {PREPARE}"));
    }
    let nightly = in_folder(include_str!("../../../src/deploy/backup-nightly"));
    network.machine(1).write("backup-nightly", &nightly);
    for (page, title) in SET_UP {
        replay_section(&mut network, &section(page, title));
    }
    Some(network)
}

/// Checks that `host` knows the application's user, has a certificate from the CA, and refuses plain text.
fn check_as_application(network: &mut Network, host: &str) {
    let cli = format!("db1# QUORATE_CONFIG= quorate cli -h {host}");
    let app = format!("{cli} --cacert ca.pem --user app --password-file app.password");
    replay(network, &format!("{app} GET name\njohn"));
    replay(network, &format!("{app} CONFIG GET maxmemory\nquorate: NOPERM …"));
    replay(network, &format!("{app} -p 26379 SENTINEL CKQUORUM mymaster\nOK …"));
    replay(network, &format!("{cli} PING\n… this node speaks TLS only…"));
}

fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("docs")
}

fn read(page: &str) -> String {
    fs::read_to_string(docs().join(page)).expect(page)
}

/// Returns the section of a page that has this title in a heading of the second level.
pub(crate) fn section(page: &str, title: &str) -> String {
    let text = read(page);
    text.split("\n## ")
        .find(|section| section.lines().next() == Some(title))
        .expect(title)
        .to_owned()
}

/// Returns the language and the text of each code block. In a numbered step, the lines are indented.
fn blocks(section: &str) -> impl Iterator<Item = (&str, &str)> {
    section.split("```").skip(1).step_by(2).map(|block| block.split_once('\n').expect("two lines"))
}

fn replay_section(network: &mut Network, section: &str) {
    for (kind, block) in blocks(section) {
        match kind {
            "toml" => {
                let lines: Vec<&str> = block.lines().map(str::trim).collect();
                let text = lines.join("\n").replace("/var/", "../../var/") + "\n";
                network.machine(1).write("quorate.toml", &text);
            }
            "console" => replay(network, block),
            _ => panic!("a block of another kind: {block}"),
        }
    }
}

fn in_folder(text: &str) -> String {
    text.replace("/etc/", "$PWD/etc/")
        .replace("/var/", "$PWD/var/")
        .replace("/usr/share/quorate/", "")
}

/// Splits a line such as `db1,db2# date` into its machines and its command.
fn split_prompt(line: &str) -> Option<(&str, &str)> {
    let (hosts, command) = line.trim().split_once("# ")?;
    let is_machine =
        |host: &str| host.strip_prefix("db").is_some_and(|number| number.parse::<u8>().is_ok());
    let hosts = if hosts == "all" { "db1,db2,db3" } else { hosts };
    hosts.split(',').all(is_machine).then_some((hosts, command))
}

fn has_prompt(text: &str) -> bool {
    text.lines().any(|line| split_prompt(line).is_some())
}

/// Runs the commands in `lines`. Each follows a prompt, and may be followed by a line of its expected output.
fn replay(network: &mut Network, lines: &str) {
    let mut lines = lines.trim_end().lines().peekable();
    while let Some(line) = lines.next() {
        let (hosts, command) = split_prompt(line).expect("a prompt");
        let shown = lines.next_if(|next| !has_prompt(next));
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
