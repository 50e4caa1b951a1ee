//! Describes commands in the format of the replies to COMMAND, and the server in that of LOLWUT.

use super::{
    error::CommandError,
    op::errors::NOT_AN_INTEGER,
    spec::{CATEGORIES, Group, Keys, Spec},
};
use base::proto::{Args, integer, reply::ReplyWriter};

/// The Redis version that the server reports. Its commands are those of a newer one (`docs/reference/differences.md`).
pub const REDIS_VERSION: &str = "7.4.0";
/// The version of quorate that introduced a command, for COMMAND DOCS. So far it is the same for all commands.
const SINCE: &str = "0.1.0";

/// Answers LOLWUT with the versions. The arguments select and size Redis' art, so they have no effect here.
///
/// # Errors
/// If the argument of VERSION is not an integer.
pub fn lolwut<'a>(args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Result<(), CommandError<'a>> {
    if let (Some(option), Some(version)) = (args.get(1), args.get(2))
        && option.eq_ignore_ascii_case(b"version")
        && integer(version).is_none()
    {
        return Err(CommandError::Fixed(NOT_AN_INTEGER));
    }
    let own = env!("CARGO_PKG_VERSION");
    reply.lines(&format!("quorate {own}, compatible with Redis ver. {REDIS_VERSION}\n"));
    Ok(())
}

/// Writes the names of the wanted commands and subcommands.
pub fn list(wanted: impl Fn(&Spec) -> bool, reply: &mut ReplyWriter<'_>) {
    let wanted: Vec<&Spec> = Spec::all().filter(|spec| wanted(spec)).collect();
    reply.array(wanted.len());
    wanted.iter().for_each(|spec| reply.bulk(spec.name.as_bytes()));
}

/// Answers COMMAND GETKEYS, or GETKEYSANDFLAGS if `flags` is set: lists the keys of `request` without executing it.
pub fn keys(request: Args<'_>, flags: bool, reply: &mut ReplyWriter<'_>) {
    let spec = match Spec::of(request) {
        Ok(spec) if spec.keys.is_empty() => {
            return reply.error("ERR The command has no key arguments");
        }
        Ok(spec) => spec,
        Err(CommandError::Arity { .. }) => {
            return reply.error("ERR Invalid number of arguments specified for command");
        }
        Err(_) => return reply.error("ERR Invalid command specified"),
    };
    let found = spec.keys_of(request);
    if found.is_empty() && !spec.flags().any(|flag| flag == "no_mandatory_keys") {
        return reply.error("ERR Invalid arguments specified for command");
    }
    reply.array(found.len());
    for (key, access) in found {
        if flags {
            reply.array(2);
        }
        reply.key(key);
        if flags {
            words(access.flags(), reply);
        }
    }
}

pub fn info(spec: &Spec, reply: &mut ReplyWriter<'_>) {
    reply.array(10);
    reply.bulk(spec.name.as_bytes());
    reply.integer(i64::from(spec.arity));
    words(&spec.flags().collect::<Vec<_>>(), reply);
    spec.key_range().into_iter().for_each(|place| reply.integer(place));
    let categories = CATEGORIES.into_iter().filter(|name| spec.is_of(name.as_bytes()));
    let categories: Vec<String> = categories.map(|name| format!("@{name}")).collect();
    words(&categories, reply);
    // The command tips, which are always empty.
    reply.set(0);
    reply.set(spec.keys.len());
    spec.keys.iter().for_each(|keys| key_specification(spec, keys, reply));
    match spec.subcommands() {
        [] => reply.set(0),
        subs => {
            reply.array(subs.len());
            subs.iter().for_each(|sub| info(sub, reply));
        }
    }
}

/// Writes one key specification in the format of Redis' COMMAND INFO.
fn key_specification(spec: &Spec, keys: &Keys, reply: &mut ReplyWriter<'_>) {
    let typed = |kind: &str, numbers: &[(&str, i64)], reply: &mut ReplyWriter<'_>| {
        reply.map(2);
        reply.bulk(b"type");
        reply.bulk(kind.as_bytes());
        reply.bulk(b"spec");
        reply.map(numbers.len());
        for (name, number) in numbers {
            reply.bulk(name.as_bytes());
            reply.integer(*number);
        }
    };
    reply.map(3);
    reply.bulk(b"flags");
    let variable: &[&str] = if spec.has_variable_access() { &["variable_flags"] } else { &[] };
    words(&[keys.access.flags(), variable].concat(), reply);
    reply.bulk(b"begin_search");
    if keys.keyword.is_empty() {
        typed("index", &[("index", keys.first as i64)], reply);
    } else {
        reply.map(2);
        ["type", "keyword", "spec"].iter().for_each(|word| reply.bulk(word.as_bytes()));
        reply.map(2);
        ["keyword", keys.keyword, "startfrom"].iter().for_each(|word| reply.bulk(word.as_bytes()));
        reply.integer(keys.first as i64);
    }
    reply.bulk(b"find_keys");
    if keys.step == 0 {
        typed("keynum", &[("keynumidx", 0), ("firstkey", 1), ("keystep", 1 + keys.last)], reply);
    } else {
        // After STREAMS, the first half of the arguments are keys and the second half are their IDs.
        let limit = if !keys.keyword.is_empty() && keys.last < 0 { 2 } else { 0 };
        let numbers = [("lastkey", keys.last), ("keystep", keys.step as i64), ("limit", limit)];
        typed("range", &numbers, reply);
    }
}

fn words(words: &[impl AsRef<str>], reply: &mut ReplyWriter<'_>) {
    reply.set(words.len());
    words.iter().for_each(|word| reply.simple(word.as_ref()));
}

pub fn docs(spec: &Spec, reply: &mut ReplyWriter<'_>) {
    let subs = spec.subcommands();
    let plain = subs.is_empty() && !spec.name.contains('|');
    let arguments = if plain { arguments(spec.usage) } else { Vec::new() };
    reply.bulk(spec.name.as_bytes());
    reply.map(3 + usize::from(!subs.is_empty() || !arguments.is_empty()));
    for (name, text) in [("summary", spec.summary), ("since", SINCE)] {
        reply.bulk(name.as_bytes());
        reply.bulk(text.as_bytes());
    }
    reply.bulk(b"group");
    Group::ALL
        .iter()
        .filter(|(group, ..)| *group == spec.group)
        .for_each(|(_, name, _)| reply.bulk(name.as_bytes()));
    if !arguments.is_empty() {
        reply.bulk(b"arguments");
        reply.array(arguments.len());
        for Argument { name, flag } in arguments {
            reply.map(2 + usize::from(flag.is_some()));
            reply.bulk(b"name");
            reply.bulk(name.as_bytes());
            reply.bulk(b"type");
            reply.bulk(b"string");
            if let Some(flag) = flag {
                reply.bulk(b"flags");
                words(&[flag], reply);
            }
        }
    }
    if !subs.is_empty() {
        reply.bulk(b"subcommands");
        reply.map(subs.len());
        subs.iter().for_each(|sub| docs(sub, reply));
    }
}

/// An argument that redis-cli shows as a hint while a command is typed.
#[derive(Debug, PartialEq, Eq)]
struct Argument {
    name: &'static str,
    /// `optional` or `multiple`.
    flag: Option<&'static str>,
}

/// Splits a usage line into arguments. Each is a single word or a group in brackets.
fn arguments(usage: &'static str) -> Vec<Argument> {
    let mut arguments: Vec<Argument> = Vec::new();
    let mut rest = usage.split_once(' ').map_or("", |(_, parameters)| parameters);
    while !rest.is_empty() {
        let mut depth = 0_usize;
        let end = rest.find(|c: char| {
            depth = depth + usize::from(c == '[') - usize::from(c == ']');
            c == ' ' && depth == 0
        });
        let (word, after) = rest.split_at(end.unwrap_or(rest.len()));
        rest = after.trim_start();
        let inner = word.strip_circumfix('[', ']');
        match (inner, arguments.last_mut()) {
            (Some(inner), Some(last)) if inner.strip_suffix(" ...") == Some(last.name) => {
                last.flag = Some("multiple");
            }
            (Some(inner), _) => arguments.push(Argument { name: inner, flag: Some("optional") }),
            (None, _) => arguments.push(Argument { name: word, flag: None }),
        }
    }
    arguments
}

/// The modules of Redis whose commands are built in, with the names and versions that clients check.
pub const MODULES: [(Group, &str, i64); 3] =
    [(Group::Json, "ReJSON", 20808), (Group::Search, "search", 21015), (Group::Bloom, "bf", 20807)];

/// Writes the reply to MODULE LIST.
pub fn modules(reply: &mut ReplyWriter<'_>) {
    reply.array(MODULES.len());
    for (_, name, version) in MODULES {
        reply.map(4);
        for word in ["name", name, "ver"] {
            reply.bulk(word.as_bytes());
        }
        reply.integer(version);
        for word in ["path", "", "args"] {
            reply.bulk(word.as_bytes());
        }
        reply.array(0);
    }
}

/// Whether a command belongs to the module with this name, ignoring case.
#[must_use]
pub fn is_in_module(spec: &Spec, module: &[u8]) -> bool {
    MODULES.iter().any(|(group, name, _)| {
        *group == spec.group && module.eq_ignore_ascii_case(name.as_bytes())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::table::TABLE;
    use base::{buffer::OutBuf, proto::Style};

    #[test]
    fn all_commands_are_described_in_every_style() {
        for style in [Style::Plain, Style::Resp, Style::Resp3] {
            for describe in [docs, info] {
                let mut out = OutBuf::new();
                TABLE
                    .iter()
                    .for_each(|spec| describe(spec, &mut ReplyWriter::new(&mut out, style)));
                let text = String::from_utf8_lossy(out.pending()).into_owned();
                assert!(text.contains("config|get"), "{style:?}: {text}");
            }
        }
    }

    #[test]
    fn arguments_are_read_from_the_usage() {
        let shown = |usage| {
            let shown = arguments(usage).into_iter().map(|argument| (argument.name, argument.flag));
            shown.collect::<Vec<_>>()
        };
        assert_eq!(shown("DBSIZE"), []);
        assert_eq!(shown("SETEX key seconds"), [("key", None), ("seconds", None)]);
        assert_eq!(shown("DEL key [key ...]"), [("key", Some("multiple"))]);
        let range = [("key", None), ("start end [BYTE|BIT]", Some("optional"))];
        assert_eq!(shown("BITCOUNT key [start end [BYTE|BIT]]"), range);
        for argument in TABLE.iter().flat_map(|spec| arguments(spec.usage)) {
            let count = |c| argument.name.matches(c).count();
            assert_eq!(count('['), count(']'), "{argument:?}");
        }
    }
}
