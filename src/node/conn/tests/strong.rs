//! Tests of what a connection submits for the strong databases, and when. The tests supply the replies.

use super::*;
use data::{store::strong::Watch, tx::Watched};

/// A host that records the ticket, database and arguments of each request. It refuses the key `refused`.
#[derive(Default)]
struct Notes {
    seen: Vec<String>,
    afters: Vec<After>,
}

impl Host for Notes {
    fn execute(&mut self, request: Request<'_>) -> Done {
        self.seen.push(format!("{} executed in {}", request.ticket.0, request.db.number()));
        Done::Later(0)
    }

    fn submit(&mut self, request: Submission<'_>) -> Result<(), String> {
        if request.args.get(1) == Some(b"refused") {
            return Err("ERR refused".to_owned());
        }
        let Submission { ticket, context, args, .. } = request;
        let mut line = format!("{} in {}: {args:?}", ticket.0, context.db.number());
        if let Some((commands, watched)) = request.transaction {
            line += &format!(
                " of {:?}, {} watched",
                commands.iter().collect::<Vec<_>>(),
                watched.len()
            );
        }
        self.seen.push(if request.readonly { line + " readonly" } else { line });
        self.seen.extend(
            request
                .more
                .iter()
                .map(|(_, args)| format!("{} in {}: {args:?}", ticket.0, context.db.number())),
        );
        self.afters.push(request.after);
        Ok(())
    }
}

struct Talk {
    connection: Connection,
    limits: Limits,
    host: Notes,
}

impl Talk {
    fn new(limits: Limits) -> Self {
        Self { connection: Connection::new(), limits, host: Notes::default() }
    }

    /// Sends these bytes, and returns the requests that reached the host as a result.
    fn send(&mut self, bytes: &str) -> Vec<String> {
        let (workspace, host) = (&mut Workspace::new(), &mut self.host);
        self.connection.resume(&self.limits, workspace, host);
        self.connection.handle_bytes(bytes.as_bytes(), &self.limits, workspace, host);
        self.connection.replies.check();
        std::mem::take(&mut host.seen)
    }

    fn give(&mut self, replies: &str, is_complete: bool) {
        self.connection.give(replies.as_bytes());
        self.connection.end_place(is_complete, &self.limits);
    }

    fn read(&mut self) -> String {
        let text = String::from_utf8_lossy(self.connection.output()).into_owned();
        self.connection.consume(text.len());
        text
    }
}

#[test]
fn requests_in_a_row_and_of_one_style_share_a_place() {
    let mut talk = Talk::new(LIMITS);
    assert_eq!(
        talk.send("SET a 1\nGET a\nGET b\r\nPING\nGET c\n"),
        ["0 in 0: [SET, a, 1]", "0 in 0: [GET, a]", "1 in 0: [GET, b]", "3 in 0: [GET, c]"]
    );
    talk.give("OK\n", false);
    assert_eq!(talk.read(), "OK\n", "a part of the replies leaves at once");
    talk.give("1\n", true);
    assert_eq!(talk.read(), "1\n");
    talk.give("$-1\r\n", true);
    assert_eq!(talk.read(), "$-1\r\nPONG\n");
    talk.give("c\n", true);
    assert_eq!((talk.read().as_str(), talk.connection.is_held()), ("c\n", false));
}

#[test]
fn a_refusal_keeps_its_place() {
    let mut talk = Talk::new(LIMITS);
    assert_eq!(talk.send("GET a\nGET refused\nGET b\n"), ["0 in 0: [GET, a]", "2 in 0: [GET, b]"]);
    assert_eq!(talk.read(), "");
    talk.give("a\n", true);
    talk.give("b\n", true);
    assert_eq!(talk.read(), "a\nERR refused\nb\n");
}

#[test]
fn the_database_decides_the_way_and_a_strong_request_waits_for_the_others() {
    let mut talk = Talk::new(LIMITS);
    assert_eq!(talk.send("SELECT 1\nGET a\nSELECT 7\nREADONLY\nGET a\n"), ["0 executed in 1"]);
    assert!(talk.connection.reply(Ticket(0), &LIMITS, |reply| reply.null()));
    assert_eq!(talk.read(), "OK\nNot Found\nOK\nOK\n");
    let seen = talk.send("");
    assert!(matches!(&seen[..], [line] if line.ends_with("in 7: [GET, a] readonly")), "{seen:?}");
}

#[test]
fn numbers_may_all_be_strong_and_names_still_choose_levels() {
    let mut talk = Talk::new(LIMITS);
    talk.connection.set_all_strong(true);
    assert_eq!(
        talk.send("SELECT 1\nGET a\nSELECT quorum\nGET a\n"),
        ["0 in 1: [GET, a]", "2 executed in 1"]
    );
}

#[test]
fn a_transaction_is_one_request_with_what_it_watches() {
    let mut talk = Talk::new(LIMITS);
    let seen = talk.send("WATCH a\nMULTI\nSELECT 3\nINCR a\nEXEC\nGET a\n");
    assert_eq!(seen, ["0 in 0: [WATCH, a]"], "nothing begins behind it");
    let watch = Watch { since: base::record::Version::NONE, existed: false };
    talk.connection.watch_strong(Some(vec![Watched {
        db: StrongDb::FIRST,
        key: b"a"[..].into(),
        watch,
    }]));
    assert!(talk.connection.reply(Ticket(0), &LIMITS, |reply| reply.ok()));
    assert_eq!(talk.send(""), ["1 in 0: [EXEC] of [[SELECT, 3], [INCR, a]], 1 watched"]);
    let third = StrongDb::new(3).expect("a database");
    assert_eq!(talk.host.afters, [After::Watch, After::Select(third)]);
    talk.connection.select_strong(third);
    talk.give("OK\n1\nEND\n", true);
    assert_eq!(talk.send(""), ["2 in 3: [GET, a]"]);
    assert_eq!(talk.read(), "OK\nOK\nQUEUED\nQUEUED\nOK\n1\nEND\n");
}

#[test]
fn requests_count_as_output_until_they_are_answered() {
    let mut talk = Talk::new(Limits { output_pause: 1000, ..LIMITS });
    let mut count = talk.send(&"GET a\n".repeat(100)).len();
    assert!(talk.connection.is_paused() && (10..20).contains(&count), "{count}");
    let mut answered = 0;
    while answered < 100 {
        assert!(count > answered, "it goes on");
        talk.give(&"1\n".repeat(count - answered), true);
        assert_eq!(talk.read().len(), 2 * (count - answered));
        (answered, count) = (count, count + talk.send("").len());
    }
    assert!(talk.connection.wants_read());
}

#[test]
fn the_end_waits_for_the_replies() {
    let mut talk = Talk::new(LIMITS);
    assert_eq!(talk.send("GET a\nQUIT\nGET b\n").len(), 1);
    assert!(talk.read().is_empty() && !talk.connection.is_finished());
    talk.give("1\n", true);
    assert_eq!((talk.read().as_str(), talk.connection.is_finished()), ("1\nOK\n", true));
}
