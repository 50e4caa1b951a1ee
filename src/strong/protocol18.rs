//! Compatibility with members and shards that still run protocol 18. The next release can delete this module.
//!
//! Such a node supports neither `Busy` frames nor entries in pieces. It considers a silent leader dead,
//! unless the leader has first sent a *notice* of how long it may be silent. So while such a node is in the cluster,
//! requests have the limits of protocol 18, and a leader sends a notice before every request that could take long. It
//! renews the notice while more such requests arrive, and withdraws it when they stop. The notices of a leader of
//! protocol 18 are honoured.

use crate::{
    client::submission::Submission, message::Message, post::Post, replication::raft_log::RaftLog,
    turn::Turn,
};
use base::{
    limits::RequestLimits,
    proto::Args,
    record::VALUE_SIZE_MAX,
    time::{Instant, Millis},
};
use data::{
    command::{Spec, has_new_stream_option},
    store::strong::{Change, has_deadline},
    tx::{NEEDS_UPGRADE, Requests},
};

const ARGS_MAX: usize = 65_536;
const REQUEST_SIZE_MAX: usize = 32 * 1024 * 1024;
const QUEUED_MAX: usize = 16_384;
const QUEUED_SIZE_MAX: usize = 8 * 1024 * 1024;
const WATCHED_MAX: usize = 1024;
const SCRIPT_SIZE_MAX: usize = 128 * 1024;
/// The prefixes of the commands and categories that protocol 18 does not accept in ACL rules. `ar` is for arrays.
const NEW_IN_RULES: [&str; 9] = [
    "@array",
    "ar",
    "debug|error",
    "follow",
    "history",
    "hotkeys",
    "increx",
    "xidmprecord",
    "xnack",
];
/// The commands that a leader of protocol 18 does not know. It would close the link on which one arrives.
const NEW_COMMANDS: &str = "delifeq increx msetex xackdel xdelex hexpire hexpireat hexpiretime hgetdel hgetex \
    hpersist hpexpire hpexpireat hpexpiretime hpttl hsetex httl fcall fcall_ro function|delete function|dump \
    function|flush function|list function|load function|restore function|stats follow|apply follow|start \
    follow|status follow|stop";

/// How long a leader may be silent after [`Message::Busy`]. Followers may need as long to apply its changes.
pub(crate) const FIXED_NOTICE: Millis = Millis(2000);
/// The span of the notice before a script or a transaction, including time to undo it, and before most commands on
/// collections.
const SHORT_NOTICE: Millis = Millis(3000);
/// The span of the notice before one of [`WHOLE_COLLECTIONS`]. No node accepts a longer one.
pub(crate) const LONG_NOTICE: Millis = Millis(260_000);
/// The name prefixes of the commands that protocol 18 lets run for longer than a script.
const WHOLE_COLLECTIONS: [&str; 13] = [
    "georadius",
    "geosearchstore",
    "lpos",
    "lrem",
    "sdiff",
    "sinter",
    "sort",
    "sunion",
    "zdiff",
    "zinter",
    "zrangestore",
    "zremrange",
    "zunion",
];

/// The notices with which a leader announces long requests.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Notices {
    /// The notice that is sent and not withdrawn.
    current: Option<Notice>,
    /// The span of the notice that was sent in this turn, until it is passed on to the nodes of other shards.
    pub(crate) announced: Option<Millis>,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Notice {
    span: Millis,
    sent_at: Instant,
    /// When requests may start to run. By then the turn that queued the first notice has ended, so the notice has been
    /// sent.
    holds_from: Instant,
}

impl Notices {
    /// Sends, renews or withdraws the notice for the `queued` requests. Returns false if they must wait until the
    /// notice has been sent.
    pub(crate) fn give<'r>(
        &mut self,
        turn: &Turn<'_>,
        queued: impl Iterator<Item = &'r Requests>,
        log: &RaftLog,
        post: &mut Post,
    ) -> bool {
        let (now, heartbeat) = (turn.now.mono, log.timing.heartbeat);
        let needed = if turn.is_mixed { queued.filter_map(span_for).max() } else { None };
        let fresh = self.current.filter(|notice| now < notice.sent_at + heartbeat);
        let Some(span) = needed else {
            if fresh.is_none() && self.current.take().is_some() {
                self.announce(Millis(0), log, post);
            }
            return true;
        };
        let enough = fresh.filter(|notice| notice.span >= span);
        let holds_from = enough.map_or(now + Millis(1), |notice| notice.holds_from);
        if enough.is_none_or(|notice| notice.sent_at + Millis(heartbeat.0 / 2) <= now) {
            self.current = Some(Notice { span, sent_at: now, holds_from });
            self.announce(span, log, post);
        }
        holds_from <= now
    }

    /// Returns when requests can start to run under the notice or, after that, when it is to be withdrawn.
    pub(crate) fn next_timer(&self, log: &RaftLog) -> Option<Instant> {
        let Notice { sent_at, holds_from, .. } = self.current?;
        Some(if log.now < holds_from { holds_from } else { sent_at + log.timing.heartbeat })
    }

    #[cold]
    fn announce(&mut self, span: Millis, log: &RaftLog, post: &mut Post) {
        let notice = Message::Holds { term: log.raft.term(), span };
        log.raft.followers().for_each(|(member, ..)| post.send(member, &notice));
        self.announced = Some(span);
    }
}

/// Returns the span of the notice that these requests need, if any.
fn span_for(requests: &Requests) -> Option<Millis> {
    let span = |at| {
        let called = requests.called(at);
        if WHOLE_COLLECTIONS.iter().any(|name| called.name.starts_with(name)) {
            return Some(LONG_NOTICE);
        }
        let may_be_long = called.needs_types || called.runs_script() || called.name == "exec";
        may_be_long.then_some(SHORT_NOTICE)
    };
    (0..requests.len()).filter_map(span).max()
}

/// Returns the request limits that apply while any node runs protocol 18.
pub fn limits_while_mixed(own: RequestLimits) -> RequestLimits {
    RequestLimits {
        value_size_max: own.value_size_max.min(VALUE_SIZE_MAX),
        reply_size_max: own.reply_size_max.min(500 << 20),
        // The largest entry that such a node can put into a checkpoint.
        changes_size_max: own.changes_size_max.min(58 << 20),
        time_max: own.time_max.min(Millis(1800)),
        is_mixed: true,
    }
}

/// Refuses a request for the strong databases that is too large for protocol 18. The limits apply on every node, since
/// any member may become the leader that has to run the request.
#[cold]
pub fn check_request(request: &Submission<'_>) -> Result<(), String> {
    check_command(request.args)?;
    if request.called.name == "watch" {
        check(request.args.len() - 1, WATCHED_MAX, "watched keys")?;
    }
    let Some((commands, watched)) = request.transaction else { return Ok(()) };
    check(commands.len(), QUEUED_MAX, "queued commands")?;
    check(commands.size(), QUEUED_SIZE_MAX, "bytes of queued commands")?;
    check(watched.len(), WATCHED_MAX, "watched keys")?;
    commands.iter().try_for_each(check_command)
}

/// Whether request `at` has a command or an option that a leader of protocol 18 does not know.
#[cold]
pub fn is_too_new(requests: &Requests, at: usize) -> bool {
    let mut commands = requests.commands(at).chain([requests.args(at)]);
    commands.any(|args| check_command(args).is_err_and(|error| error == NEEDS_UPGRADE))
}

/// Whether a node of protocol 18 can read a user with these rules, which are in their stored form.
#[must_use]
pub fn can_read_rules(rules: &[u8]) -> bool {
    !rules.split(|byte| *byte == b' ').any(|rule| match rule {
        [b'+' | b'-', name @ ..] => NEW_IN_RULES.iter().any(|new| name.starts_with(new.as_bytes())),
        _ => false,
    })
}

/// Whether a node of protocol 18 can store a change of a key that another shard has sent.
pub(crate) fn can_store(change: &Change<'_>) -> bool {
    match change {
        Change::Deadline { .. } => false,
        Change::Put { record, .. } => !has_deadline(record),
        _ => true,
    }
}

/// Refuses a script that is too large for protocol 18.
pub fn check_script(text: &[u8]) -> Result<(), String> {
    check(text.len(), SCRIPT_SIZE_MAX, "bytes of script")
}

fn check_command(args: Args<'_>) -> Result<(), String> {
    check(args.len(), ARGS_MAX, "arguments")?;
    check(args.size(), REQUEST_SIZE_MAX, "bytes")?;
    let script = match Spec::of(args).map(|called| called.name) {
        Ok(name) if NEW_COMMANDS.split(' ').any(|new| new == name) => {
            return Err(NEEDS_UPGRADE.to_owned());
        }
        Ok(name) if has_new_stream_option(name, args) => return Err(NEEDS_UPGRADE.to_owned()),
        Ok("eval" | "eval_ro") => args.get(1),
        Ok("script|load") => args.get(2),
        _ => None,
    };
    script.map_or(Ok(()), check_script)
}

fn check(count: usize, max: usize, what: &str) -> Result<(), String> {
    if count <= max {
        return Ok(());
    }
    Err(format!(
        "ERR a request with more than {max} {what} needs all members to be upgraded first; MEMBERS shows their \
         versions"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::proto::Workspace;

    #[test]
    fn rules_that_protocol_18_refuses_are_recognized() {
        assert!(can_read_rules(b"on ~ar* +@all -append -msetex (~a -@all +get)"));
        assert!(!can_read_rules(b"on +@all -@array") && !can_read_rules(b"(~a -@all +increx)"));
    }

    #[test]
    fn commands_are_refused_just_beyond_the_limits_of_protocol_18() {
        let refusal = |words: &[&[u8]]| {
            let mut request = Workspace::new();
            words.iter().for_each(|word| _ = request.push(word));
            check_command(request.pushed()).err().unwrap_or_default()
        };
        let (text, keys) = (vec![b' '; 131_073], vec![&b"DEL"[..]; 65_537]);
        assert_eq!(refusal(&[b"EVAL", &text[1..], b"0"]), "");
        assert_eq!(refusal(&[b"EVAL", b"return 1", b"0", &text]), "");
        assert!(refusal(&[b"EVAL", &text, b"0"]).contains("131072 bytes of script needs all"));
        assert!(refusal(&[b"SCRIPT", b"LOAD", &text]).contains("131072 bytes of script"));
        assert_eq!(refusal(&keys[1..]), "");
        assert!(refusal(&keys).contains("65536 arguments"));
        for (line, expected) in [
            ("XADD k ACKED MAXLEN 1 * f v", NEEDS_UPGRADE),
            ("XADD k * ACKED v", ""),
            ("XREAD STREAMS k +", NEEDS_UPGRADE),
            ("XREAD STREAMS + 0", ""),
            ("XREADGROUP GROUP g c CLAIM 1 STREAMS k >", NEEDS_UPGRADE),
        ] {
            assert_eq!(refusal(&Vec::from_iter(line.split(' ').map(str::as_bytes))), expected);
        }
        assert_eq!(refusal(&[b"FCALL", b"f", b"0"]), NEEDS_UPGRADE);
        assert_eq!(refusal(&[b"FUNCTION", b"LIST"]), NEEDS_UPGRADE);
        assert_eq!(refusal(&[b"MSETEX", b"1", b"k", b"v"]), NEEDS_UPGRADE);
    }
}
