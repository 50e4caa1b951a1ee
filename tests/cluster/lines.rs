//! Requests as lines that end with CRLF, as telnet and health checks send them, are parsed and
//! answered like in Redis.
//!
//! Some lines are not drawn because the difference is intended: NUL, vertical tab and form feed
//! (data here, an end or a space in Redis), a lone LF (selects the text protocol), what follows
//! unbalanced quotes (Redis closes the connection), and the typographic characters of
//! `proto::typed`.

use base::rng::Rng;

use super::{
    common::installed,
    differential::{Generator, Server, node_and_redis},
};

/// Number of lines in a run, and in each pipeline.
const LINES: usize = 12_000;
const PIPELINE: usize = 40;

/// The characters of words, quoted or not.
const BARE: [&str; 8] = ["a", "b", "10", "-1", "a\\n", "\\x41", "k:1", "\u{e9}"];
const DOUBLE: [&str; 12] =
    ["a", "b", " ", "\\n", "\\r", "\\t", "\\a", "\\\"", "\\\\", "\\x41\\xfF", "\\xg1", "'"];
const SINGLE: [&str; 7] = ["a", "b", " ", "\\'", "\\n", "\"", "\\x41"];

/// Draws a word in one of the spellings that a line allows.
fn word(generator: &mut Generator) -> String {
    let (quote, parts): (&str, &[&str]) = match generator.0.below(4) {
        0 => ("\"", &DOUBLE),
        1 => ("'", &SINGLE),
        _ => ("", &BARE),
    };
    let least = u64::from(quote.is_empty());
    let count = least + generator.0.below(3);
    let inside: String = (0..count).map(|_| generator.of(parts)).collect();
    // Quotes may begin within a word.
    let front = if generator.chance(15) { generator.of(&BARE) } else { "" };
    format!("{front}{quote}{inside}{quote}")
}

fn line(generator: &mut Generator) -> String {
    let name =
        generator.of(&["ECHO", "set", "GET", "Append", "STRLEN", "DEL", "EXISTS", "NONSENSE"]);
    let count = match name {
        "set" | "Append" => 2,
        _ => 1,
    };
    let count = if generator.chance(5) { generator.0.below(4) } else { count };
    let mut line = generator.of(&["", " ", "\t"]).to_owned() + name;
    for _ in 0..count {
        line += generator.of(&[" ", "  ", "\t", " \t "]);
        line += &word(generator);
    }
    line + generator.of(&["", " "])
}

#[test]
fn lines_are_parsed_and_answered_like_in_redis() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, port, _redis) = node_and_redis();
    let mut servers = [Server::connect(nodes.ports[0]), Server::connect(port)];
    let mut generator = Generator(Rng::new(17));
    let (mut differ, mut values) = (Vec::new(), 0);
    for _ in 0..LINES / PIPELINE {
        let lines: Vec<String> = (0..PIPELINE).map(|_| line(&mut generator)).collect();
        // Empty lines have no reply.
        let text: String = lines.iter().map(|line| format!("{line}\r\n\r\n")).collect();
        servers.iter_mut().for_each(|server| server.send(text.as_bytes()));
        for line in &lines {
            let [ours, theirs] = servers.each_mut().map(Server::reply);
            values += usize::from(theirs.starts_with(b"$"));
            // The reply repeats the words, which may not be UTF-8.
            let unknown = theirs.starts_with(b"-ERR unknown command");
            if ours != theirs && !(unknown && ours.starts_with(b"-ERR unknown command")) {
                let (ours, theirs) = (ours.escape_ascii(), theirs.escape_ascii());
                differ.push(format!("{line:?}\n    ours  {ours}\n    Redis {theirs}"));
            }
        }
    }
    let shown = differ.iter().take(20).cloned().collect::<Vec<String>>().join("\n");
    assert!(differ.is_empty(), "{} replies differ:\n{shown}", differ.len());
    assert!(values * 5 > LINES, "only {values} answers show values");
}

/// Invalid requests get the same error, and then the connection ends.
#[test]
fn invalid_requests_close_the_connection_like_in_redis() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, port, _redis) = node_and_redis();
    let broken = [
        "*3\r\n$3\r\nSET\r\n$1\r\nx\r\nfooz\r\n",
        "*1\r\nfoo\r\n",
        "*x\r\n",
        "*1\r\n$-10\r\n",
        "*1\r\n$2000000000\r\n",
        "*1\r\n$blabla\r\n",
        "*1\r\n:5\r\n",
        "*1\r\n\r\n",
    ];
    for bytes in broken {
        let replies = [nodes.ports[0], port].map(|port| {
            let mut server = Server::connect(port);
            server.send(b"PING\r\n");
            server.send(bytes.as_bytes());
            let replies = [server.reply(), server.reply()];
            (replies, server.try_reply().is_err())
        });
        let [(ours, ended), (theirs, ended_there)] = replies;
        let [ours, theirs] = [ours, theirs].map(|replies| {
            let text = String::from_utf8_lossy(&replies.concat()).into_owned();
            // Errors about lower limits name the limit.
            text.replace("; a request has at most 1073741824 bytes (client-query-buffer-limit)", "")
        });
        assert_eq!((ours, ended), (theirs, ended_there), "{bytes:?}");
    }
}
