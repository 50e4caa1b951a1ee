//! `quorate check HOST:PORT,...`: checks that database 0 of a running cluster is linearizable, transactions included.
//!
//! Clients on all nodes run all kinds of operations on a few keys that have a prefix of their own, and transactions on
//! a few groups of keys. They record requests and replies with their times. [`data::check`] then looks for an order of
//! all operations that explains the replies. After a while each key is replaced by a new one, so that the history of a
//! key stays short enough to check.

mod history;
mod test_client;
mod workload;

use std::{
    fmt::Write as _,
    fs::File,
    io::{self, BufWriter, Write as _},
    path::PathBuf,
    process, thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use clap::Args;
use client::{ConnectOptions, Connection, Info, Target, loader::Destination, numbers};
use data::check::{
    Budget,
    keys::{self, CheckReport, Event, Fate},
};
use serde_json::{Value as Json, json};
use tool::{
    Failure, Progress,
    output::{escape_controls, print},
    strict,
};

use super::{durations, login::CommonFlags};
use test_client::Client;
use workload::Keys;

const EXAMPLES: &str = "\
Examples:
  quorate check localhost:9000,localhost:9001,localhost:9002
  quorate check --at 9000,9001 --seconds 60 --history history.jsonl

Kill, stop and restart nodes while it runs: the answers must still be those of a single copy of the
data, in which each command and transaction is one step. Exit code 0: they are. Exit code 1: they
are not, or no node answered.

It writes keys named check:... to database 0, or to the database in the URL, and leaves them there.
The default --timeout is 5 seconds, and 1 to connect; after it, a client tries the next node.";

/// How long a client pauses after it fails to reach a node.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a node may take to answer the first login.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Check {
    /// Send requests to these nodes of one cluster
    #[arg(value_name = "HOST:PORT,...", required_unless_present = "at")]
    nodes: Vec<String>,

    /// Send requests for this long
    #[arg(long, default_value = "10", value_parser = durations::seconds)]
    seconds: Duration,

    /// Run this many clients at the same time
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=256))]
    clients: u64,

    /// Use this many keys at the same time
    ///
    /// With fewer keys, clients conflict more often.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    keys: u64,

    /// Also use this many groups of three keys
    ///
    /// They are used with MSET, MGET, MULTI and the like.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(..=100_000))]
    groups: u64,

    /// Write all requests and answers to this file [default: none]
    ///
    /// Each line is a JSON object.
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,

    /// Fail if the search leaves a key undecided
    #[arg(long)]
    strict: bool,

    #[command(flatten)]
    common: CommonFlags,
}

impl Check {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let nodes = self.nodes()?;
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let seed = since.as_nanos() as u64 ^ u64::from(process::id());
        let keys = Keys::new(format!("check:{seed:x}"), self.keys, self.groups);
        let began = Instant::now();
        let until = began + self.seconds;
        let events = self.run_clients(&nodes, &keys, seed, began, until);
        let took = began.elapsed();
        if let Some(path) = &self.history {
            let failed =
                |error| Failure::Refused(format!("can't write {}: {error}", path.display()));
            let mut file = BufWriter::new(File::create(path).map_err(failed)?);
            events.iter().try_for_each(|event| history::write(event, &mut file)).map_err(failed)?;
            file.flush().map_err(failed)?;
        }
        let mut progress = Progress::new("checking");
        progress.show(0, 0, || format!("{} requests", events.len()));
        let judgement = keys::judge(&events, &Budget::default());
        drop(progress);
        let verdict = verdict(&events, &judgement)
            .and_then(|()| strict::check(self.strict, undecided(&judgement)));
        if self.common.json {
            let mut report = to_json(&events, &judgement, self.clients, took);
            report["passed"] = verdict.is_ok().into();
            print(format_args!("{report}\n"));
        } else {
            let result = if verdict.is_ok() { "result      linearizable\n" } else { "" };
            print(format_args!("{}{result}", summary(&events, &judgement, self.clients, took)));
        }
        verdict
    }

    /// Returns the nodes, each with its credentials. A login that no node accepts fails here, once, and not for each
    /// client.
    fn nodes(&self) -> Result<Vec<(Target, ConnectOptions)>, Failure> {
        let (targets, options) = self.common.login.nodes(&self.nodes)?;
        let database = targets.database().filter(|db| *db != 0);
        let in_database = |target: &Target| {
            let mut target = target.clone();
            target.database = database;
            target
        };
        let nodes =
            targets.iter().map(|target| Ok((in_database(target), options.for_target(target)?)));
        let nodes = nodes.collect::<Result<Vec<_>, Failure>>()?;
        let mut refusal = None;
        for (target, options) in &nodes {
            match Connection::connect(target, options, LOGIN_TIMEOUT) {
                Ok(mut connection) => {
                    return check_database(target, &mut connection).map(|()| nodes.clone());
                }
                Err(error) if is_temporary(&error) => {}
                Err(error) => refusal = refusal.or(Some(target.unreachable(&error))),
            }
        }
        refusal.map_or(Ok(nodes), Err)
    }

    /// Runs the clients from `began` to `until`. Returns all their events, in no particular order.
    fn run_clients(
        &self,
        nodes: &[(Target, ConnectOptions)],
        keys: &Keys,
        seed: u64,
        began: Instant,
        until: Instant,
    ) -> Vec<Event> {
        thread::scope(|scope| {
            let client = |number| {
                let mut client = Client::new(number, self.clients, nodes, keys, seed, began);
                scope.spawn(move || {
                    while Instant::now() < until {
                        if !client.step() {
                            thread::sleep(PAUSE);
                        }
                    }
                    client.into_events()
                })
            };
            let threads: Vec<_> = (0..self.clients).map(client).collect();
            // The run lasts a fixed time; this thread only redraws the progress.
            let mut progress = Progress::new("sending");
            while Instant::now() < until {
                let (done, total) = (began.elapsed().as_millis(), (until - began).as_millis());
                progress.show(done as u64, total as u64, || format!("{} clients", self.clients));
                thread::sleep(PAUSE);
            }
            let events = threads.into_iter().map(|thread| thread.join().expect("no client panics"));
            events.flatten().collect()
        })
    }
}

/// Fails unless the database in the URL can be selected and is strong. Other databases don't guarantee linearizability.
fn check_database(target: &Target, connection: &mut Connection) -> Result<(), Failure> {
    let Some(db) = target.database else { return Ok(()) };
    let failed = |error| target.unreachable(&error);
    if Destination::of_number(db.into()).is_some_and(|db| !db.is_strong()) {
        return Err(Failure::Refused(format!(
            "database {db} is not strong, so it need not be linearizable; choose one from 0 to 15"
        )));
    }
    if let Some(error) = connection.call(&["SELECT", &db.to_string()]).map_err(failed)?.error() {
        return Err(Failure::Refused(format!(
            "{target} refused database {db}: {}",
            escape_controls(error)
        )));
    }
    // A node that has not been upgraded accepts a closed number, and selects a level.
    if matches!(db, 1 | 2)
        && Info::of(&connection.call(&numbers::QUESTION).map_err(failed)?).has_closed_numbers()
    {
        return Err(numbers::refusal(target));
    }
    Ok(())
}

/// Returns whether the error may only mean that the node is down for now.
fn is_temporary(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionRefused
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::HostUnreachable
            | io::ErrorKind::TimedOut
            | io::ErrorKind::UnexpectedEof
    )
}

fn count(events: &[Event], which: impl Fn(&Fate) -> bool) -> usize {
    events.iter().filter(|event| which(&event.fate)).count()
}

/// Returns the numbers of answers, refusals and unknown outcomes, and the longest latency in milliseconds.
fn totals(events: &[Event]) -> (usize, usize, usize, u64) {
    let known = count(events, |fate| matches!(fate, Fate::Ok(_)));
    let failed = count(events, |fate| matches!(fate, Fate::Failed(_)));
    let unknown = count(events, |fate| matches!(fate, Fate::Unknown(_)));
    let longest = events.iter().map(|event| event.end - event.start).max().unwrap_or(0) / 1_000_000;
    (known, failed, unknown, longest)
}

fn to_json(events: &[Event], judgement: &CheckReport, clients: u64, took: Duration) -> Json {
    let (known, failed, unknown, longest) = totals(events);
    let undecided = judgement.undecided.iter().map(|key| key.escape_ascii().to_string());
    let violations = judgement.violations.iter().map(|(key, violation)| {
        json!({ "key": key.escape_ascii().to_string(), "violation": violation.to_string() })
    });
    json!({
        "requests": events.len(), "clients": clients, "keys": judgement.keys,
        "seconds": took.as_secs_f64(), "answers": known, "refusals": failed, "unknown": unknown,
        "longest_ms": longest, "undecided": undecided.collect::<Json>(),
        "violations": violations.collect::<Json>(),
    })
}

fn summary(events: &[Event], judgement: &CheckReport, clients: u64, took: Duration) -> String {
    let mut text = String::new();
    let (known, failed, unknown, longest) = totals(events);
    let keys = judgement.keys;
    // Writing to a string does not fail.
    let _ = writeln!(
        text,
        "sent        {} requests by {clients} clients on {keys} keys in {:.1} s\n\
         received    {known} answers, {failed} refusals; {unknown} requests without a known outcome; \
         longest {longest} ms",
        events.len(),
        took.as_secs_f64(),
    );
    for key in &judgement.undecided {
        let _ = writeln!(
            text,
            "undecided   {}: too many orders to try; use more --keys and --groups, or fewer --clients",
            key.escape_ascii()
        );
    }
    for (key, violation) in &judgement.violations {
        let _ = writeln!(text, "violation   {}: {violation}", key.escape_ascii());
    }
    text
}

fn verdict(events: &[Event], judgement: &CheckReport) -> Result<(), Failure> {
    if !judgement.violations.is_empty() {
        let count = judgement.violations.len();
        return Err(Failure::Remote(format!(
            "NOT linearizable: no order of the requests explains the answers for {count} keys or groups"
        )));
    }
    if count(events, |fate| matches!(fate, Fate::Ok(_))) == 0 {
        let why = events.iter().find_map(|event| match &event.fate {
            Fate::Failed(why) | Fate::Unknown(why) => Some(why.as_str()),
            Fate::Ok(_) => None,
        });
        let why = why.unwrap_or("no node could be reached");
        return Err(Failure::Remote(format!("no request was answered: {why}")));
    }
    Ok(())
}

fn undecided(judgement: &CheckReport) -> impl Iterator<Item = String> {
    judgement.undecided.iter().map(|key| format!("{} is undecided", key.escape_ascii()))
}

#[cfg(test)]
mod tests {
    use data::{
        check::{
            cell::{Action, Asked, Observed},
            keys::{Request, judge},
        },
        command::op::Answer,
    };

    use super::*;

    fn read(start: u64, fate: Fate) -> Event {
        let asked = Request::Key(Asked::new(b"k", Action::Get));
        Event { process: 0, asked, start, end: start + 1, fate }
    }

    #[test]
    fn an_undecided_key_fails_only_a_strict_check() {
        let judgement =
            CheckReport { keys: 1, undecided: vec![b"k".to_vec()], violations: Vec::new() };
        strict::check(false, undecided(&judgement)).expect("it is only reported");
        let failure = strict::check(true, undecided(&judgement)).expect_err("it is a skip");
        assert!(failure.to_string().ends_with("k is undecided"));
    }

    #[test]
    fn a_violation_is_a_failure_and_so_is_no_answer() {
        let report = |answer| Fate::Ok(Observed(answer));
        for (fates, word) in [
            (vec![report(Answer::Nil)], None),
            (vec![report(Answer::Bulk(b"x"[..].into()))], Some("NOT linearizable")),
            (vec![Fate::Failed("NOREPLICAS no".to_owned())], Some("NOREPLICAS no")),
            (vec![], Some("no node")),
        ] {
            let events: Vec<Event> = fates.into_iter().map(|fate| read(1, fate)).collect();
            let judgement = judge(&events, &Budget::default());
            let failure = verdict(&events, &judgement).err().map(|failure| failure.to_string());
            match (&failure, word) {
                (Some(failure), Some(word)) => assert!(failure.contains(word), "{failure}"),
                (failure, word) => assert_eq!(failure.as_deref(), word),
            }
        }
    }
}
