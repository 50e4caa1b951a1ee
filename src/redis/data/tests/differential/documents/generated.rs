//! Generates documents, paths and commands from `grammar.txt`, and compares the replies with those in `replies.txt`,
//! which are from Redis 8.8 with RedisJSON 2.8.
//!
//! If `QUORATE_REFERENCE` is the address of a Redis with the JSON module, the test asks that server instead, and
//! overwrites its keys `k`, `none` and `string`. `QUORATE_DIFFERENTIAL` then sets the number of documents, and
//! `UPDATE_REPLIES=1` records the replies.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{BufReader, Write as _},
    net::TcpStream,
};

use base::{meter::Meter, proto::Style, rng::Rng};
use json::{Document, Encoded, Path, Value};

use super::{Group, shown};
use crate::{
    host::Words,
    server::{PATIENCE, Reply},
    words,
};

const GRAMMAR: &str = "tests/differential/documents/grammar.txt";
const REPLIES: &str = "tests/differential/documents/replies.txt";
const DOCUMENTS: usize = 400;

struct Grammar<'a>(BTreeMap<&'a str, Vec<&'a str>>);

impl<'a> Grammar<'a> {
    fn parse(text: &'a str) -> Self {
        let rules = text.lines().filter_map(|line| line.split_once(' '));
        Self(rules.map(|(name, choices)| (name, choices.split(" | ").collect())).collect())
    }

    fn expand(&self, form: &str, rng: &mut Rng) -> String {
        let Some((before, rest)) = form.split_once('«') else { return form.to_owned() };
        let (name, after) = rest.split_once('»').expect("the end of a name");
        let choices = &self.0[name];
        let choice = choices[rng.below(choices.len() as u64) as usize];
        format!("{before}{}{}", self.expand(choice, rng), self.expand(after, rng))
    }
}

struct Reference(BufReader<TcpStream>);

impl Reference {
    fn connect() -> Option<Self> {
        let stream =
            TcpStream::connect(env::var("QUORATE_REFERENCE").ok()?).expect("the reference");
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        Some(Self(BufReader::new(stream)))
    }

    fn ask(&mut self, request: &Words) -> Reply {
        let mut bytes = format!("*{}\r\n", request.len()).into_bytes();
        for word in request {
            bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
        }
        self.0.get_mut().write_all(&bytes).expect("an open connection");
        Reply::read(&mut self.0)
    }
}

struct Trial {
    group: Group,
    reference: Option<Reference>,
    /// A line for each request, with its reply.
    ours: Vec<String>,
    theirs: Vec<String>,
}

impl Trial {
    fn prepare(&mut self, request: &str) {
        self.group.run(&words(request));
        if let Some(reference) = &mut self.reference {
            reference.ask(&words(request));
        }
    }

    fn compare(&mut self, request: &str, ignores_order: bool) {
        let line = |reply| format!("{request} -> {}", normalized(&reply, ignores_order));
        self.ours.push(line(self.group.run(&words(request))));
        if let Some(reference) = &mut self.reference {
            self.theirs.push(line(reference.ask(&words(request))));
        }
    }

    fn write(&mut self, document: &str, request: &str) {
        let arguments = words(request);
        let path =
            Path::parse(&arguments[if request.contains("MSET") { 5 } else { 2 }]).expect("a path");
        let parsed = Document::parse(document.as_bytes()).expect("a document");
        let matches = path.find(parsed.encoded(), &Meter::unlimited()).expect("few matches");
        // Redis changes overlapping matches one after the other, and can crash on them.
        if !path.is_portable(parsed.encoded(), &Meter::unlimited())
            || matches.len() > Encoded::outermost(matches).len()
        {
            self.group.run(&arguments);
            return;
        }
        self.compare(request, false);
        // A command that fails in Redis may have changed some matches.
        if self.ours.last().is_some_and(|line| !line.contains("-> -")) {
            self.compare(
                "JSON.GET k",
                ["DEL", "FORGET", "MERGE"].iter().any(|name| request.contains(name)),
            );
        }
    }

    /// Restores each side's dump of `k` on the other side.
    fn exchange_dumps(&mut self) {
        let Some(reference) = &mut self.reference else { return };
        let (dump, get) = (words("DUMP k"), words("JSON.GET k"));
        let restore = |dump: Reply| {
            [words("RESTORE k 0"), vec![dump.body().to_vec()], words("REPLACE")].concat()
        };
        let (ours, theirs, text) =
            (self.group.run(&dump), reference.ask(&dump), reference.ask(&get));
        assert!(reference.ask(&restore(ours)).starts_with("+OK"));
        assert!(self.group.run(&restore(theirs)).starts_with("+OK"));
        assert_eq!([&self.group.run(&get), &reference.ask(&get)], [&text; 2]);
    }
}

/// Removes the code of an error, because some of Redis' errors have none.
fn normalized(reply: &Reply, ignores_order: bool) -> String {
    if ignores_order && let Ok(document) = Document::parse(reply.body()) {
        return sorted(document.root());
    }
    ["-ERR ", "-Err ", "-WRONGTYPE "]
        .iter()
        .fold(shown(reply), |line, code| line.replace(code, "-"))
}

fn sorted(value: Value<'_>) -> String {
    match value {
        Value::Array(array) => format!("[{}]", Vec::from_iter(array.iter().map(sorted)).join(",")),
        Value::Object(object) => {
            let member = |(name, value)| format!("{}:{}", Value::String(name), sorted(value));
            let mut members = Vec::from_iter(object.iter().map(member));
            members.sort();
            format!("{{{}}}", members.join(","))
        }
        _ => value.to_string(),
    }
}

#[test]
fn json_commands_are_answered_like_in_redis() {
    let text = fs::read_to_string(GRAMMAR).expect("the grammar");
    let (grammar, rng, reference) = (Grammar::parse(&text), &mut Rng::new(1), Reference::connect());
    let count = env::var("QUORATE_DIFFERENTIAL").ok().filter(|_| reference.is_some());
    let count = count.map_or(DOCUMENTS, |count| count.parse().expect("a number"));
    let mut trial = Trial { group: Group::new(), reference, ours: Vec::new(), theirs: Vec::new() };
    trial.prepare("SET string x");
    for round in 0..count {
        if round == count / 2 {
            trial.group.leader.context.style = Style::Resp3;
            if let Some(reference) = &mut trial.reference {
                reference.ask(&words("HELLO 3"));
            }
        }
        let document = grammar.expand("«document»", rng);
        trial.prepare("DEL none");
        trial.compare(&format!("JSON.SET k $ {document}"), false);
        trial.exchange_dumps();
        for _ in 0..2 {
            let request = grammar.expand("JSON.«read»", rng);
            // Redis returns several paths in any order.
            trial.compare(&request, request.starts_with("JSON.GET") && words(&request).len() == 4);
        }
        trial.write(&document, &grammar.expand("JSON.«write»", rng));
    }
    let Trial { ours, mut theirs, reference, .. } = trial;
    if reference.is_none() {
        theirs =
            fs::read_to_string(REPLIES).expect("the replies").lines().map(String::from).collect();
    } else if env::var_os("UPDATE_REPLIES").is_some() {
        fs::write(REPLIES, theirs.join("\n") + "\n").expect("a writable file");
    }
    let differing =
        Vec::from_iter((0..ours.len().min(theirs.len())).filter(|at| ours[*at] != theirs[*at]));
    for at in differing.iter().take(20) {
        println!(
            "{}\nbut in Redis:\n{}\n",
            ours[at.saturating_sub(4)..=*at].join("\n"),
            theirs[*at]
        );
    }
    assert_eq!((differing.len(), ours.len()), (0, theirs.len()));
}
