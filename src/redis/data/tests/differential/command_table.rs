//! Compares the command table with that of Redis, and keeps the list of Redis' commands current.
//!
//! With the [`NEWEST`] version of Redis, `UPDATE_GOLDEN=1 cargo test -p quorate-data --test differential command_table`
//! writes the list again.

use std::{collections::BTreeSet, env, fs};

use base::{
    buffer::OutBuf,
    proto::{Style, reply::ReplyWriter},
};

use crate::{
    command::{Spec, about},
    server::{Reply, Server},
    words,
};

/// The version of Redis whose commands are listed.
const NEWEST: &str = "8.12";
/// The version that CI can install. The list must include its commands.
const PACKAGED: &str = "8.8";

/// The parts of a reply to COMMAND INFO that are compared, by their positions in it.
const PARTS: [(usize, &str); 7] =
    [(1, "arity"), (2, "flags"), (3, "range"), (4, "range"), (5, "range"), (6, "acl"), (8, "keys")];

/// The intended differences, as (commands, parts).
const DIFFERENCES: [(&str, &str); 6] = [
    // A node that is loading does not answer these commands, and a script can't start an election.
    (
        "cluster|failover cluster|help cluster|info cluster|keyslot cluster|links cluster|myid cluster|myshardid \
         cluster|nodes cluster|replicas cluster|shards cluster|slaves cluster|slots",
        "flags",
    ),
    // PFCOUNT does not write its estimate back. PFDEBUG and PFMERGE need the right to read and to write.
    ("pfcount pfdebug pfmerge", "keys"),
    // The keys that SORT's patterns name have no specification, and STORE has an exact one.
    ("sort sort_ro", "keys"),
    // Subscriptions have limits of their own, and are not refused for lack of memory.
    ("psubscribe ssubscribe subscribe", "flags"),
    // Every node serves every shard channel, so a client need not route by it.
    ("spublish ssubscribe sunsubscribe", "range keys"),
    // Only commands that wait for a key count as blocking, and scripts can't call these.
    ("wait waitaof", "flags acl"),
];

/// The further differences from the [`NEWEST`] version.
const NEWER_DIFFERENCES: [(&str, &str); 2] = [
    // Redis has added the flag `script_runner`.
    ("eval eval_ro evalsha evalsha_ro fcall fcall_ro", "flags"),
    // Redis now marks these as `incomplete`, because another argument may equal their keyword.
    ("georadius georadiusbymember xread xreadgroup", "keys"),
];

/// Starts Redis, if a version that is compared with is installed. Returns that version too.
fn start(name: &str) -> Option<(Server, &'static str)> {
    let mut redis = Server::start_recent(name)?;
    let info = text(&redis.ask(&[words("INFO server")]));
    let is_running = |version: &&str| info.contains(&format!("redis_version:{version}."));
    let version = [PACKAGED, NEWEST].into_iter().find(is_running);
    if version.is_none() {
        crate::skip::skip(&format!(
            "the comparison of command tables needs Redis {PACKAGED} or {NEWEST}"
        ));
    }
    Some((redis, version?))
}

/// Returns the body of a bulk string.
fn text(reply: &Reply) -> String {
    let whole = String::from_utf8_lossy(&reply.bytes);
    whole.split_once("\r\n").expect("a bulk string").1.trim_end().to_owned()
}

/// Returns a value of a map in RESP2.
fn field<'r>(map: &'r Reply, name: &str) -> Option<&'r Reply> {
    map.items.chunks(2).find(|pair| text(&pair[0]) == name).map(|pair| &pair[1])
}

/// Adds a line for each command and subcommand in a reply to COMMAND DOCS. The commands of modules, whose names have a
/// dot, are left out.
fn add_lines(docs: &Reply, lines: &mut BTreeSet<String>) {
    for pair in docs.items.chunks(2).filter(|pair| !text(&pair[0]).contains('.')) {
        let group = text(field(&pair[1], "group").expect("a group"));
        lines.insert(format!("{} {group}\n", text(&pair[0]).to_lowercase()));
        if let Some(subcommands) = field(&pair[1], "subcommands") {
            add_lines(subcommands, lines);
        }
    }
}

#[test]
fn the_list_of_redis_commands_is_current() {
    let Some((mut redis, version)) = start("names") else { return };
    let categories = redis.ask(&[words("ACL CAT")]).items;
    let mut lines: BTreeSet<_> =
        categories.iter().map(|name| format!("@{}\n", text(name))).collect();
    add_lines(&redis.ask(&[words("COMMAND DOCS")]), &mut lines);
    let current = format!(
        "# The ACL categories and commands of Redis {NEWEST}. Written by ../tests/differential/command_table.rs.\n{}",
        String::from_iter(lines)
    );
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/command/redis_commands.txt");
    if env::var_os("UPDATE_GOLDEN").is_some() && version == NEWEST {
        fs::write(path, &current).expect("a writable list");
    }
    let written = fs::read_to_string(path).expect("the list");
    let [current, written] = [&current, &written].map(|text| BTreeSet::from_iter(text.lines()));
    let unlisted = Vec::from_iter(current.difference(&written));
    assert!(unlisted.is_empty(), "the list lacks {unlisted:?}");
    let unknown = Vec::from_iter(written.difference(&current));
    assert!(unknown.is_empty() || version != NEWEST, "Redis lacks {unknown:?}");
}

/// Removes the notes, which are prose, from the key specifications of a reply to COMMAND INFO.
fn drop_notes(info: &mut Reply) {
    for keys in &mut info.items[8].items {
        if text(&keys.items[0]) == "notes" {
            keys.items.drain(..2);
        }
        // The first line counts the fields.
        keys.bytes.clear();
    }
}

#[test]
fn commands_are_described_as_in_redis() {
    let Some((mut redis, version)) = start("info") else { return };
    let mut found = BTreeSet::new();
    for spec in Spec::all() {
        let mut theirs =
            redis.ask(&[words(&format!("COMMAND INFO {}", spec.name))]).items.remove(0);
        if theirs.items.is_empty() {
            continue;
        }
        let mut out = OutBuf::new();
        about::info(spec, &mut ReplyWriter::new(&mut out, Style::Resp));
        let mut ours = Reply::read(&mut out.pending());
        drop_notes(&mut ours);
        drop_notes(&mut theirs);
        for (at, part) in PARTS.into_iter().filter(|(at, _)| ours.items[*at] != theirs.items[*at]) {
            println!(
                "{} {part}\n  ours  {:?}\n  Redis {:?}",
                spec.name, ours.items[at], theirs.items[at]
            );
            found.insert((spec.name, part));
        }
    }
    let mut intended = BTreeSet::new();
    let newer = NEWER_DIFFERENCES.into_iter().filter(|_| version == NEWEST);
    for (names, parts) in DIFFERENCES.into_iter().chain(newer) {
        intended.extend(
            names.split(' ').flat_map(|name| parts.split(' ').map(move |part| (name, part))),
        );
    }
    let surprises = Vec::from_iter(found.symmetric_difference(&intended));
    assert!(surprises.is_empty(), "these differ or are listed, but not both: {surprises:?}");
}
