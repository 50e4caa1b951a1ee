//! Tests of the operations that commands perform in the weaker databases, and of the errors for invalid requests.

use super::*;
use crate::command::op::{Action, Answer, Expiry, Held, KeptOp, Op, Refusal};
use base::{
    buffer::OutBuf,
    limits::Limits,
    proto::{Dialect, Progress, Step, Style, Workspace, next_request},
    record::{KEY_SIZE_MAX, Version},
};

/// A database in which every key that starts with `k` has the value `v`, and operations on the key `bad` fail.
#[derive(Default)]
struct Fixture(Vec<KeptOp>);

impl Records for Fixture {
    fn perform(&mut self, op: &Op<'_>) -> Answer<'_> {
        self.0.push(op.kept());
        let held = Held { value: b"v", expires_at_ms: None, version: Version::NONE };
        match op.key {
            b"bad" => Answer::Error("NOREPLICAS".into()),
            key => op.answer(key.starts_with(b"k").then_some(held), 0),
        }
    }
}

#[derive(Debug, PartialEq)]
struct Ran {
    ops: Vec<KeptOp>,
    reply: String,
    errors: Vec<String>,
}

/// Runs a line. Returns what it did, or the error in its wordings for clients and for people.
fn run(line: &str) -> Result<Ran, (String, String)> {
    let line = format!("{line}\n");
    let (mut workspace, mut progress) = (Workspace::new(), Progress::default());
    let limits = Limits { line_size_max: usize::MAX, ..Limits::DEFAULT };
    let step = next_request(
        line.as_bytes(),
        Dialect::Detect,
        false,
        &limits,
        &mut workspace,
        &mut progress,
    );
    let Step::Complete { args, .. } = step else { panic!("{step:?}") };
    let (mut fixture, mut out) = (Fixture::default(), OutBuf::new());
    let reply = &mut ReplyWriter::new(&mut out, Style::Resp);
    let outcome = Spec::of(args)
        .and_then(|called| RecordExecutor::default().run(&mut fixture, 0, called, args, reply));
    match outcome {
        Ok(Performed { operations, errors }) => {
            assert_eq!(operations, fixture.0.len());
            let reply = String::from_utf8_lossy(out.pending()).replace("\r\n", " ");
            Ok(Ran { ops: fixture.0, reply, errors })
        }
        Err(error) => {
            assert!(fixture.0.is_empty() && out.is_empty(), "a refused request has no effect");
            Err((error.to_string(), error.for_people().to_string()))
        }
    }
}

#[track_caller]
fn check_error(line: &str, clients: &str, people: &str) {
    assert_eq!(run(line), Err((clients.to_owned(), people.to_owned())));
}

#[test]
fn replies_are_made_of_the_answers_to_operations() {
    for (line, operations, reply) in [
        ("MGET k a", 2, "*2 $1 v $-1 "),
        ("MSET a b c d", 2, "+OK "),
        ("DEL k1 a k2", 3, ":2 "),
        ("UNLINK a", 1, ":0 "),
        ("EXISTS k k a", 3, ":2 "),
        ("LCS k1 k2", 2, "$1 v "),
        ("OBJECT ENCODING k", 1, "$6 embstr "),
        ("PING", 0, "+PONG "),
        ("SELECT Quorum", 0, "+OK "),
    ] {
        let ran = run(line).expect(line);
        assert_eq!(
            (ran.ops.len(), &ran.reply[..], ran.errors.len()),
            (operations, reply, 0),
            "{line}"
        );
    }
}

#[test]
fn a_failed_operation_is_reported_and_does_not_stop_the_others() {
    for line in ["MGET bad k", "MSET bad v k v", "DEL bad k", "EXISTS bad k", "LCS bad k"] {
        let ran = run(line).expect(line);
        assert_eq!((ran.ops.len(), ran.errors), (2, vec!["NOREPLICAS".to_owned()]), "{line}");
    }
}

/// The advice for people after a syntax error of SET.
const SET_ADVICE: &str = "; usage: SET key value [NX|XX|IFEQ v|IFNE v] [GET] [EX seconds]; \
    put a value with spaces in quotes";

#[test]
fn a_command_on_one_key_replies_with_the_answer_to_its_only_operation() {
    let (of, set) = (|action| Op::new(b"k", action), Op::set(b"k", b"v"));
    for (line, op) in [
        ("get k", of(Action::Get)),
        ("GETEX k", of(Action::Get)),
        ("GETEX k EX 0", of(Action::Refused(Refusal::ExpireTime))),
        ("Strlen k", of(Action::Strlen)),
        ("SETRANGE k 99999999999 ''", of(Action::Strlen)),
        ("VERSION k", of(Action::Version)),
        ("DELEX k", of(Action::Delete)),
        ("SeT k v", set),
        ("SET k v PXAT 7", Op { action: Action::Set { expiry: Expiry::At(7) }, ..set }),
        ("SETEX k 2 v", Op { action: Action::Set { expiry: Expiry::In(2000) }, ..set }),
    ] {
        let (ran, mut out) = (run(line).expect(line), OutBuf::new());
        Fixture::default().perform(&op).write(&mut ReplyWriter::new(&mut out, Style::Resp));
        let answer = String::from_utf8_lossy(out.pending()).replace("\r\n", " ");
        assert_eq!((ran.ops, ran.reply), (vec![op.kept()], answer), "{line}");
    }
}

#[test]
fn commands_that_read_before_they_write_need_a_strong_database() {
    let lines = "GETDEL k; APPEND k v; incr k; DECR k; INCRBY k -9223372036854775808; \
        DECRBY k -9223372036854775807; INCRBYFLOAT k .5; GETSET k v; SETNX k v; SET k v gEt; SET k v nx GET nx; \
        SET k v XX; SET k v IFEQ nx; SET k v GET IFNE ''; SET k v KEEPTTL; GETEX k PERSIST; DELEX k IFEQ v; \
        SETRANGE k 1 v; SETBIT k 1 1; PERSIST k; EXPIRE k 1; PEXPIREAT k 1 GT; MSETNX k v; RENAME k l; \
        RENAMENX k l; COPY k l REPLACE DB 5; DELIFEQ k v; INCREX k; INCREX k UBOUND 0; MSETEX 1 k v NX; \
        MSETEX 1 k v XX; MSETEX 1 k v KEEPTTL";
    for line in lines.split("; ") {
        let name = line.split(' ').next().expect("a name").to_uppercase();
        let error = run(line).expect_err(line).0;
        assert!(
            error.starts_with(&format!("ERR {name} reads before it writes")),
            "{line}: {error}"
        );
    }
}

#[test]
fn options_of_set_exclude_each_other() {
    let conditions = ["NX", "XX", "IFEQ a", "IFNE a"];
    for (first, second) in conditions.iter().flat_map(|a| conditions.map(|b| (a, b))) {
        let line = format!("SET k v {first} {second}");
        let refused = Err(("ERR syntax error".to_owned(), format!("ERR syntax error{SET_ADVICE}")));
        if *first == second {
            assert!(run(&line).is_err_and(|(error, _)| error.contains("strong")), "{line}");
        } else {
            assert_eq!(run(&line), refused, "{line}");
        }
    }
    for rest in [
        "IFEQ",
        "NX IFNE",
        "IFEQ a IFEQ b",
        "EX 10 PX 10",
        "EX 0 KEEPTTL",
        "EX",
        "NXX",
        "GET GET x",
        "''",
    ] {
        let (clients, people) = run(&format!("SET k v {rest}")).expect_err(rest);
        assert_eq!((&clients[..], people), ("ERR syntax error", format!("{clients}{SET_ADVICE}")));
    }
}

#[test]
fn numbers_are_read_as_in_redis() {
    let not_an_integer = "ERR value is not an integer or out of range";
    for number in ["x", "1.5", "+1", "01", "''", "9223372036854775808"] {
        check_error(&format!("INCRBY k {number}"), not_an_integer, not_an_integer);
        check_error(&format!("DECRBY k {number}"), not_an_integer, not_an_integer);
    }
    let words = "ERR decrement would overflow";
    check_error("DECRBY k -9223372036854775808", words, words);
}

#[test]
fn pairs_are_complete() {
    let arity = "ERR wrong number of arguments for 'mset' command";
    let people = format!("{arity}; usage: MSET key value [key value ...]");
    for line in ["MSET", "MSET a", "MSET a b c"] {
        check_error(line, arity, &people);
    }
}

#[test]
fn errors_in_both_wordings() {
    let arity = "ERR wrong number of arguments for";
    check_error(
        "GET",
        &format!("{arity} 'get' command"),
        &format!("{arity} 'get' command; usage: GET key"),
    );
    check_error(
        "PING a b",
        &format!("{arity} 'ping' command"),
        &format!("{arity} 'ping' command; usage: PING [message]"),
    );
    let subcommand = format!("{arity} 'config|get' command");
    let people = format!("{subcommand}; usage: CONFIG GET pattern [pattern ...]");
    check_error("CONFIG GET", &subcommand, &people);

    check_error("SET k two words", "ERR syntax error", &format!("ERR syntax error{SET_ADVICE}"));
    check_error("BITCOUNT k 0", "ERR syntax error", "ERR syntax error; try HELP");
    let words = "ERR unknown subcommand 'frob'. Try CONFIG HELP.";
    check_error("CONFIG frob", words, words);
    for (line, words) in [
        ("SELECT weak", "ERR value is not an integer or out of range"),
        ("SELECT 01", "ERR value is not an integer or out of range"),
        ("SELECT 16", "ERR DB index is out of range"),
        ("SELECT -1", "ERR DB index is out of range"),
        ("SELECT 258", "ERR DB index is out of range"),
    ] {
        check_error(line, words, words);
    }
}

#[test]
fn unknown_commands_are_repeated_as_in_redis() {
    let words = "', with args beginning with: ";
    let people = "ERR unknown command 'FOO'; try HELP";
    check_error("FOO", &format!("ERR unknown command 'FOO{words}"), people);
    check_error("FOO a \"b c\"", &format!("ERR unknown command 'FOO{words}'a' 'b c' "), people);
    // The first argument leaves room for 128 - 103 bytes of the second and none for the third.
    let (a, b) = ("a".repeat(100), "b".repeat(100));
    let clients = format!("ERR unknown command 'FOO{words}'{a}' '{}' ", "b".repeat(25));
    check_error(&format!("FOO {a} {b} c"), &clients, people);
    let long = "x".repeat(200);
    let clients = format!("ERR unknown command '{}{words}", "x".repeat(128));
    assert_eq!(run(&long).map_err(|error| error.0), Err(clients));
}

#[test]
fn sizes_have_limits_and_errors_say_both_numbers() {
    let key = "k".repeat(KEY_SIZE_MAX);
    assert!(run(&format!("GET {key}")).is_ok());
    let words = "ERR the key has 65536 bytes; the limit is 65535";
    check_error(&format!("GET {key}k"), words, words);
    check_error(&format!("DEL a {key}k"), words, words);
    check_error(&format!("SET {key}k v"), words, words);
    check_error(&format!("INCR {key}k"), words, words);
    check_error(&format!("MGET a {key}k"), words, words);
    check_error(&format!("MSET a b {key}k v"), words, words);
    let value = "v".repeat(VALUE_SIZE_MAX);
    assert!(run(&format!("SET k {value}")).is_ok());
    let words = "ERR string exceeds maximum allowed size (proto-max-bulk-len): it has 16777217 bytes, \
                 the limit is 16777216; use one of the databases 0 to 15";
    check_error(&format!("SET k {value}v"), words, words);
    check_error(&format!("SET k v IFEQ {value}v"), words, words);
    check_error(&format!("APPEND k {value}v"), words, words);
    check_error(&format!("GETSET k {value}v"), words, words);
    check_error(&format!("SETNX k {value}v"), words, words);
    check_error(&format!("MSET a b k {value}v"), words, words);
}
