//! Replies that are constant, or follow from the command table.

use super::{about, help, request::Fact, spec::CATEGORIES};
use base::proto::{Style, reply::ReplyWriter};

pub fn answer(fact: Fact<'_>, reply: &mut ReplyWriter<'_>) {
    match fact {
        Fact::AclCat(None) => names(&CATEGORIES, reply),
        Fact::AclCat(Some(category)) => commands_of(category, reply),
        Fact::Error(text) => reply.error(text),
        Fact::FunctionStats => function_stats(reply),
        Fact::Names(list) => names(list, reply),
        Fact::NoMap => reply.map(0),
        Fact::Number(number) => reply.integer(number),
        Fact::Ok => reply.ok(),
        // Replicas in Redis' sense don't exist: every node accepts writes.
        Fact::Role => {
            reply.array(3);
            reply.bulk(b"master");
            reply.integer(0);
            reply.array(0);
        }
        Fact::Sample(kind) => sample(kind, reply),
        Fact::SubHelp(command) => {
            let lines = help::subcommands(command);
            reply.array(lines.len());
            lines.iter().for_each(|line| reply.simple(line));
        }
    }
}

/// The replies of DEBUG PROTOCOL by type, in RESP2 and in RESP3.
const SAMPLES: [(&str, &[u8], &[u8]); 12] = [
    ("string", b"$11\r\nHello World\r\n", b"$11\r\nHello World\r\n"),
    ("integer", b":12345\r\n", b":12345\r\n"),
    ("double", b"$5\r\n3.141\r\n", b",3.141\r\n"),
    (
        "bignum",
        b"$37\r\n1234567999999999999999999999999999999\r\n",
        b"(1234567999999999999999999999999999999\r\n",
    ),
    ("null", b"$-1\r\n", b"_\r\n"),
    ("array", b"*3\r\n:0\r\n:1\r\n:2\r\n", b"*3\r\n:0\r\n:1\r\n:2\r\n"),
    ("set", b"*3\r\n:0\r\n:1\r\n:2\r\n", b"~3\r\n:0\r\n:1\r\n:2\r\n"),
    (
        "map",
        b"*6\r\n:0\r\n:0\r\n:1\r\n:1\r\n:2\r\n:0\r\n",
        b"%3\r\n:0\r\n#f\r\n:1\r\n#t\r\n:2\r\n#f\r\n",
    ),
    (
        "attrib",
        b"$39\r\nSome real reply following the attribute\r\n",
        b"|1\r\n$14\r\nkey-popularity\r\n*2\r\n$7\r\nkey:123\r\n:90\r\n\
          $39\r\nSome real reply following the attribute\r\n",
    ),
    (
        "verbatim",
        b"$25\r\nThis is a verbatim\nstring\r\n",
        b"=29\r\ntxt:This is a verbatim\nstring\r\n",
    ),
    ("true", b":1\r\n", b"#t\r\n"),
    ("false", b":0\r\n", b"#f\r\n"),
];
/// The reply to DEBUG PROTOCOL PUSH. A push message does not count as a reply, so a real reply follows it.
const PUSH: &[u8] = b">2\r\n$16\r\nserver-cpu-usage\r\n:42\r\n\
    $40\r\nSome real reply following the push reply\r\n";
const NO_SAMPLE: &str = "ERR Wrong protocol type name. Please use one of the following: \
    string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false";

fn sample(kind: &[u8], reply: &mut ReplyWriter<'_>) {
    let known = SAMPLES.iter().find(|(name, ..)| kind.eq_ignore_ascii_case(name.as_bytes()));
    let push = kind.eq_ignore_ascii_case(b"push");
    match (known, reply.style()) {
        (None, _) if !push => reply.error(NO_SAMPLE),
        (_, Style::Plain) => reply
            .error("ERR plain text has no types; send HELLO 3 first, or end the line with CRLF"),
        (Some((_, two, _)), Style::Resp) => reply.written(two),
        (Some((.., three)), Style::Resp3) => reply.written(three),
        (None, Style::Resp) => reply.error("ERR RESP2 is not supported by this command"),
        (None, Style::Resp3) => reply.written(PUSH),
    }
}

fn names(names: &[&str], reply: &mut ReplyWriter<'_>) {
    reply.array(names.len());
    names.iter().for_each(|name| reply.bulk(name.as_bytes()));
}

fn commands_of(category: &[u8], reply: &mut ReplyWriter<'_>) {
    let known = CATEGORIES.iter().any(|name| category.eq_ignore_ascii_case(name.as_bytes()));
    if !known {
        let category = String::from_utf8_lossy(category);
        return reply.error(format_args!("ERR Unknown category '{category}'"));
    }
    about::list(|spec| spec.is_of(category), reply);
}

fn function_stats(reply: &mut ReplyWriter<'_>) {
    reply.map(2);
    reply.bulk(b"running_script");
    reply.null();
    reply.bulk(b"engines");
    reply.map(1);
    reply.bulk(b"LUA");
    reply.map(2);
    for count in ["libraries_count", "functions_count"] {
        reply.bulk(count.as_bytes());
        reply.integer(0);
    }
}
