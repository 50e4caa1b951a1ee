//! Tests of the JSON commands. `generated` compares their replies with those of Redis. The tests here cover what Redis
//! can't show: the size of the changes, limits, and intended differences.

mod generated;

use quorate_data::propagation::Translator;

use crate::{
    host::{Ask, Host, Words},
    server::Reply,
    store::strong::Tables,
    words,
};

/// A leader, a follower that applies its changes, and a replica that runs the commands for them.
struct Group {
    leader: Host,
    follower: Tables,
    replica: Host,
    /// The size of the last request's changes, and the commands for them.
    logged: usize,
    propagated: Vec<Words>,
}

impl Group {
    fn new() -> Self {
        let leader = Host { propagates: true, ..Host::new(4, 1) };
        Self {
            leader,
            follower: Tables::new(4, 1),
            replica: Host::new(4, 2).cold(),
            logged: 0,
            propagated: Vec::new(),
        }
    }

    /// Runs a request, and checks that all three agree on the key `k` afterwards.
    fn run(&mut self, request: &Words) -> Reply {
        let ran = self.leader.lead(&Ask::One(request.clone()));
        let mut rest = &ran.reply[..];
        let reply = Reply::read(&mut rest);
        assert!(rest.is_empty(), "more than one reply");
        assert!(!reply.starts_with("-") || ran.changes.is_empty(), "{reply:?} has written");
        self.logged = ran.changes.len();
        self.propagated = commands_for(&ran.changes);
        if !ran.changes.is_empty() {
            assert!(self.follower.apply_all(&ran.changes, |_, _| {}));
            assert_eq!(self.follower.digest(), self.leader.tables.digest());
            for command in &self.propagated {
                assert!(!self.replica.lead(&Ask::One(command.clone())).reply.starts_with(b"-"));
            }
            let get = Ask::One(words("JSON.GET k"));
            let [ours, theirs] = [&mut self.leader, &mut self.replica]
                .map(|host| Reply::read(&mut &host.lead(&get).reply[..]));
            assert!(ours.body() == theirs.body(), "{ours:?} {theirs:?}");
        }
        reply
    }

    /// Checks that the reply to a request contains `expected`.
    fn check(&mut self, request: &str, expected: &str) {
        let reply = shown(&self.run(&words(request)));
        assert!(reply.contains(expected), "{request:.80}: {reply:.200}");
    }
}

fn commands_for(changes: &[u8]) -> Vec<Words> {
    let (mut stream, mut commands) = (Vec::new(), Vec::new());
    Translator::default().translate(changes, &mut stream).expect("an entry with its notes");
    let mut rest = &stream[..];
    while !rest.is_empty() {
        let command =
            Words::from_iter(Reply::read(&mut rest).items.iter().map(|word| word.body().to_vec()));
        if !matches!(&command[0][..], b"EXEC" | b"MULTI" | b"SELECT") {
            commands.push(command);
        }
    }
    commands
}

/// Returns a reply as one line.
fn shown(reply: &Reply) -> String {
    let own = String::from_utf8_lossy(&reply.bytes).trim_end().replace("\r\n", " ");
    reply.items.iter().fold(own.replace('\n', "␊").replace('\x01', "␁"), |line, item| {
        line + " " + &shown(item)
    })
}

#[test]
fn a_small_change_to_a_large_document_logs_little() {
    let mut group = Group::new();
    let items = Vec::from_iter((0..2000).map(|id| format!(r#"{{"id":{id},"text":"{id:0100}"}}"#)))
        .join(",");
    let long = "x".repeat(100_000);
    group.check(
        &format!(r#"JSON.SET k $ {{"first":1,"items":[{items}],"long":"{long}","last":true}}"#),
        "+OK",
    );
    assert!(group.logged > 300_000);
    let (savepoint, digest) = (group.leader.tables.savepoint(), group.leader.tables.digest());
    for (request, expected) in [
        ("JSON.SET k $.items[1000].new [1,2]", "+OK"),
        ("JSON.NUMINCRBY k $.items[?(@.id==700)].id 100000", "[100700]"),
        ("JSON.ARRINSERT k items 0 null", ":2001"),
        ("JSON.ARRAPPEND k items 7", ":2002"),
        ("JSON.ARRPOP k items 501", r#""id":500"#),
        ("JSON.STRAPPEND k long \"y\"", ":100001"),
        ("JSON.TOGGLE k last", "false"),
        (r#"JSON.MERGE k $ {"first":null,"last":{},"new":1}"#, "+OK"),
        ("JSON.MSET k $.new 2 k $.items[9] 3", "+OK"),
        ("JSON.ARRTRIM k items 100 1899", ":1800"),
        ("JSON.DEL k items", ":1"),
    ] {
        group.check(request, expected);
        assert!((1..6000).contains(&group.logged), "{request} logs {} bytes", group.logged);
    }
    group.check("JSON.GET k", &format!(r#"{{"long":"{long}y","last":{{}},"new":2}}"#));
    group.leader.tables.undo_to(savepoint);
    assert_eq!(group.leader.tables.digest(), digest);
}

#[test]
fn a_request_beyond_a_limit_changes_nothing() {
    let mut group = Group::new();
    group.leader.limits.value_size_max = 1000;
    group.leader.limits.reply_size_max = 2000;
    let (long, deep) = ("x".repeat(600), "[".repeat(127) + &"]".repeat(127));
    group.check(&format!(r#"JSON.SET k $ [["{long}"],[]]"#), "+OK");
    group.check(&format!(r#"JSON.ARRAPPEND k $[1] "{long}""#), "size of the document");
    group.check(&format!(r#"JSON.MSET other $ 1 k $[1] "{long}""#), "size of the document");
    group.check(&format!("JSON.SET k $[1] {deep}"), "nesting of the document");
    group.check(&format!("JSON.SET k $ [{deep}]"), "recursion limit");
    group.check(&format!("JSON.GET k INDENT {long}"), "max-reply-size");
    group.check("JSON.MGET k k k k $", "max-reply-size");
    for name in ["GET", "RESP", "ARRPOP"] {
        group.check(&format!("JSON.{name} k $[0,0,0,0]"), "max-reply-size");
    }
}

#[test]
fn the_differences_from_redis_are_as_documented() {
    let mut group = Group::new();
    group.check(r#"JSON.SET k $ {"a":0,"b":[[1],[]],"é":[0,1]}"#, "+OK");
    group.check("JSON.ARRINSERT k $.b[*] 1 0", "out of bounds");
    group.check("JSON.NUMINCRBY k $.é[*] 9223372036854775807", "overflow");
    group.check("JSON.NUMINCRBY k $.é[1,1] 1", "[2,2]");
    assert_eq!(group.propagated[0][0], b"RESTORE");
    group.check("JSON.NUMPOWBY k $.é[1] -1", "[0.5]");
    group.check("JSON.SET k $ {}x", "trailing characters");
    group.check("JSON.DEL k a", ":1");
    group.check("JSON.MSET k $.c {} k $.c.d 1", "+OK");
    group.check("JSON.GET k", r#"{"b":[[1],[]],"é":[0,0.5],"c":{"d":1}}"#);
}

#[test]
fn a_document_keeps_its_expiry_time() {
    let mut group = Group::new();
    group.check("JSON.SET k $ 1", "+OK");
    group.check("EXPIREAT k 4102444800", ":1");
    for request in ["JSON.SET k $ {}", "JSON.SET k a 1", "JSON.MERGE k $ 2", "JSON.MSET k $ 3"] {
        group.check(request, "+OK");
        group.check("EXPIRETIME k", ":4102444800");
    }
}
