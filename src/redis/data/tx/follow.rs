//! FOLLOW APPLY, which runs a batch of the source's commands together with the change of a position
//! (`docs/internals/moving.md`).

use std::{borrow::Cow, collections::BTreeSet};

use super::{
    access::Tx,
    follow_checks::{check_shard, slot_of},
    functions,
    judge::Judge,
    metering,
    requests::Requests,
    script,
};
use crate::{
    command::{
        Spec,
        args::word,
        follow::{NOT_FOLLOWING, is_word},
        run::databases::numbered,
        spec::Run,
    },
    lua::Engine,
    messages::Events,
    store::{
        PREFETCH_MAX,
        strong::{
            Following, PARTIAL_POSITION, POSITION_SIZE_MAX, Prefetched, STREAM_NAME_SIZE_MAX,
            STREAMS_MAX, StrongDb, VERSIONS_STREAM,
        },
    },
};
use base::{
    buffer::OutBuf,
    limits::Limits,
    proto::{
        Args, Dialect, Progress, Step, Style, Workspace, integer, next_request, reply::ReplyWriter,
        resp,
    },
    record::Version,
};

const BAD_SLOT: &str = "ERR Invalid or out of range slot";
const BAD_VERSION: &str = "ERR a version has 32 hexadecimal digits, and begins with 0 to 7";
/// Number of bytes of a command's name that an error repeats.
const NAME_SIZE_MAX: usize = 64;

/// Runs FOLLOW APPLY. If the request exceeds one of its limits, this stops early, and the caller must undo it.
pub(super) fn apply(
    (requests, args): (&Requests, Args<'_>),
    (tx, judge): (&mut Tx<'_>, &mut Judge),
    lua: &mut Engine,
    reply: &mut ReplyWriter<'_>,
) {
    let (stream, expected, new) = (word(args, 3), word(args, 4), word(args, 5));
    if slot_of(args, tx.peek_tables().keys.slots()).is_none() {
        return reply.error(BAD_SLOT);
    }
    if !tx.following().is_on() && stream == VERSIONS_STREAM.as_bytes() {
        return raise_alone(tx, args, reply);
    }
    if let Err(error) = check_position(tx, [stream, expected, new], "POSITION") {
        return reply.error(error);
    }
    let payload = match args.len() {
        ..=7 => Cow::Borrowed(args.get(6).unwrap_or_default()),
        _ if tx.meter.allocate(args.size()).is_err() => return,
        _ => Cow::Owned(Vec::from_iter(args.from(6).iter()).concat()),
    };
    let is_standby = tx.following().standby_source().is_some();
    let (before, source) = (tx.savepoint(), tx.caller.source(is_standby));
    let caller = std::mem::replace(&mut tx.caller, source);
    let (events, propagates) = (tx.options.events, tx.options.propagates);
    // No expiry time has passed for the commands of the source: it has decided by its own clock that their keys exist.
    (tx.due_ms, tx.db) = (0, StrongDb::FIRST);
    let mut batch = Batch {
        requests,
        is_standby,
        tx,
        judge,
        lua,
        changes: before.changes,
        count: 0,
        is_in_transaction: false,
        is_staged: false,
        out: OutBuf::new(),
    };
    let outcome = batch.run(&payload);
    let is_staged = batch.is_staged;
    (tx.caller, tx.due_ms) = (caller, tx.options.wall_ms);
    (tx.options.events, tx.options.propagates) = (events, propagates);
    match outcome {
        Ok(()) => {
            if !is_staged && new.starts_with(PARTIAL_POSITION.as_bytes()) {
                tx.set_following_field(Following::SYNCED, &[]);
            }
            tx.set_position(stream, new);
            reply.ok();
        }
        Err(Halt::Limit) => {}
        Err(Halt::Error(error)) => {
            tx.undo_to(before);
            reply.error(error);
        }
    }
}

/// Runs FOLLOW APPLY at a shard that follows no source. That takes only a batch of one FOLLOW RAISE, for a restore.
fn raise_alone(tx: &mut Tx<'_>, args: Args<'_>, reply: &mut ReplyWriter<'_>) {
    let (payload, workspace) = (word(args, 6), &mut Workspace::new());
    let first = resp::pipeline(payload, 1, &Limits::DEFAULT, workspace).next();
    let only = first.filter(|(_, size)| args.len() == 7 && *size == payload.len());
    let is_raise = |request: &Args<'_>| {
        request.len() == 3
            && word(*request, 0).eq_ignore_ascii_case(b"follow")
            && word(*request, 1).eq_ignore_ascii_case(b"raise")
    };
    let Some(request) = only.map(|(request, _)| request).filter(is_raise) else {
        return reply.error(NOT_FOLLOWING);
    };
    let Some(highest) = version(word(request, 2)) else { return reply.error(BAD_VERSION) };
    tx.raise_versions(highest);
    reply.ok();
}

/// Checks that a stream may go from the position `expected` to `new`. `code` is the error code for a mismatch.
fn check_position(
    tx: &mut Tx<'_>,
    [stream, expected, new]: [&[u8]; 3],
    code: &str,
) -> Result<(), String> {
    let following = tx.following();
    let stored = following.position(stream);
    if stream.is_empty() || !is_word(stream, STREAM_NAME_SIZE_MAX) {
        Err(format!(
            "ERR a stream's name has 1 to {STREAM_NAME_SIZE_MAX} printable ASCII characters and no space"
        ))
    } else if !is_word(expected, POSITION_SIZE_MAX) || !is_word(new, POSITION_SIZE_MAX) {
        Err(format!(
            "ERR a position has at most {POSITION_SIZE_MAX} printable ASCII characters and no space"
        ))
    } else if !following.is_on() {
        Err(NOT_FOLLOWING.to_owned())
    } else if stored != expected {
        let [stream, stored] = [stream, stored].map(String::from_utf8_lossy);
        Err(format!("{code} stream '{stream}' is at '{stored}'"))
    } else if stored.is_empty() && !new.is_empty() && following.positions().len() >= STREAMS_MAX {
        Err(format!("ERR at most {STREAMS_MAX} streams can have a position"))
    } else {
        Ok(())
    }
}

/// Replaces databases by their staging databases, and empties all staging databases.
fn switch(tx: &mut Tx<'_>, databases: BTreeSet<StrongDb>) {
    for db in databases {
        if tx.peek_tables().keys.counts(db).keys + tx.peek_tables().keys.counts(db.staging()).keys
            > 0
        {
            tx.set_following_field(Following::STAGING, &[1]);
            tx.swap(db, db.staging());
        }
    }
    tx.discard_staged();
}

/// Parses a version that leaves room for later ones.
fn version(digits: &[u8]) -> Option<Version> {
    let bits = i128::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?;
    u128::try_from(bits).ok().map(Version::from_bits)
}

/// Why a batch has not run to its end.
enum Halt {
    /// The reply to FOLLOW APPLY.
    Error(String),
    /// The request has exceeded its meter or written too much, or needs the leader.
    Limit,
}

/// The payload of one FOLLOW APPLY while it runs.
struct Batch<'t, 'a> {
    requests: &'t Requests,
    is_standby: bool,
    tx: &'t mut Tx<'a>,
    judge: &'t mut Judge,
    lua: &'t mut Engine,
    /// The offset in the log entry at which the batch's changes start.
    changes: usize,
    /// Number of commands that have run.
    count: usize,
    /// Whether the last MULTI has had no EXEC yet.
    is_in_transaction: bool,
    /// Whether FOLLOW STAGE has run.
    is_staged: bool,
    /// The reply to the running command. Only an error is looked at.
    out: OutBuf,
}

impl Batch<'_, '_> {
    fn run(&mut self, mut payload: &[u8]) -> Result<(), Halt> {
        let limits =
            Limits { bulk_size_max: self.tx.options.limits.value_size_max, ..Limits::DEFAULT };
        let workspace = &mut Workspace::new();
        while !payload.is_empty() {
            let (some, mut size) = (resp::pipeline(payload, PREFETCH_MAX, &limits, workspace), 0);
            let keys = some.clone().filter_map(|(args, _)| args.get(1));
            self.tx.peek_tables().keys.prefetch_in(self.tx.db, keys, &mut Prefetched::new());
            for (args, consumed) in some {
                self.step(args)?;
                size += consumed;
            }
            if size == 0 {
                size = self.run_first(payload, &limits, workspace)?;
            }
            payload = &payload[size..];
        }
        if self.is_in_transaction {
            return Err(Halt::Error("ERR the batch ends between MULTI and EXEC".to_owned()));
        }
        Ok(())
    }

    /// Runs a command that is too large for a pipeline, or finds out what is wrong with it. Returns its size.
    fn run_first(
        &mut self,
        payload: &[u8],
        limits: &Limits,
        workspace: &mut Workspace,
    ) -> Result<usize, Halt> {
        let progress = &mut Progress::default();
        let step = payload
            .starts_with(b"*")
            .then(|| next_request(payload, Dialect::Resp, true, limits, workspace, progress));
        let error = match step {
            Some(Step::Complete { args, consumed, .. }) => {
                return self.step(args).map(|()| consumed);
            }
            Some(Step::Broken { error, .. } | Step::TooLarge { error, .. }) => error.to_string(),
            _ => "ERR Protocol error: expected a complete array of bulk strings".to_owned(),
        };
        Err(self.failure(b"unreadable", &error))
    }

    fn step(&mut self, args: Args<'_>) -> Result<(), Halt> {
        let work = self.tx.outcome.work;
        let shortage = self.requests.context.shortage.as_deref().or(self.tx.options.shortage);
        // The commands that are disabled for clients are not for the source of a standby, which has acknowledged them.
        let found = if self.is_standby { Spec::of(args) } else { self.lua.disabled.find(args) };
        let outcome = match (found, shortage) {
            (Ok(called), Some(error)) if called.is("denyoom") => {
                return Err(Halt::Error(error.to_owned()));
            }
            (Ok(called), _) if self.is_staged => self.call_staged(called, args),
            (Ok(called), _) => self.call(called, args),
            (Err(_), _) if word(args, 0).eq_ignore_ascii_case(b"follow") => match self.follow(args)
            {
                Err(error) if error.starts_with("CONFLICT") => return Err(Halt::Error(error)),
                outcome => outcome,
            },
            (Err(error), _) => Err(error.to_string()),
        };
        let tx = &mut *self.tx;
        let done = tx.outcome.work.since(work);
        let steps = 1 + done.keys + (done.bytes + self.out.len()) / 32;
        if tx.request.stop_reason().is_some()
            || tx.meter.spend(steps).is_err()
            || tx.has_too_many_changes(self.changes)
        {
            return Err(Halt::Limit);
        }
        outcome.map_err(|error| self.failure(word(args, 0), &error))?;
        self.count += 1;
        Ok(())
    }

    fn call(&mut self, called: &'static Spec, args: Args<'_>) -> Result<(), String> {
        self.out.clear();
        let (tx, reply) = (&mut *self.tx, &mut ReplyWriter::new(&mut self.out, Style::Resp));
        if tx.is_sharded {
            check_shard(tx, called, args)?;
        }
        match called.run {
            Run::Function(function) | Run::Inside(function)
                if called.is_nestable() || called.name == "flushall" =>
            {
                metering::call_nested(tx, (called, function), args, reply)
                    .map_err(|error| error.to_string())?;
            }
            Run::Libraries => functions::run((called, args), tx, self.lua, reply),
            Run::Script => {
                let state = (tx, self.changes, &mut *self.judge);
                if script::run(self.requests, (called, args), state, self.lua, reply) {
                    return Err("ERR the script writes too much".to_owned());
                }
            }
            _ => return self.pass(called),
        }
        match self.out.pending() {
            [b'-', error @ ..] => Err(String::from_utf8_lossy(error.trim_ascii_end()).into_owned()),
            _ => Ok(()),
        }
    }

    /// Runs a command after FOLLOW STAGE, unless it could have an effect outside the staging databases.
    fn call_staged(&mut self, called: &'static Spec, args: Args<'_>) -> Result<(), String> {
        let stays_inside = match called.name {
            "exec" | "multi" | "ping" | "select" => true,
            "copy" | "move" => false,
            _ => {
                matches!(called.run, Run::Function(_))
                    && !called.keys.is_empty()
                    && !called.is_about_messages
            }
        };
        if !stays_inside {
            return Err("ERR this command can't come after FOLLOW STAGE".to_owned());
        }
        self.call(called, args)?;
        // SELECT chooses a visible database.
        self.tx.db = self.tx.db.staging();
        Ok(())
    }

    /// Runs one of the subcommands of FOLLOW that exist only in a batch.
    fn follow(&mut self, args: Args<'_>) -> Result<(), String> {
        let tx = &mut *self.tx;
        match (&word(args, 1).to_ascii_lowercase()[..], args.len()) {
            (b"discard", 2) => tx.discard_staged(),
            (b"dropindexes", 2) if !self.is_staged => tx.drop_indexes(),
            (b"mark", 2) => {
                let mark = tx.peek_tables().version().to_bits().to_le_bytes();
                tx.set_following_field(Following::MARK, &mark);
            }
            (b"position", 5) => {
                check_position(tx, [2, 3, 4].map(|at| word(args, at)), "CONFLICT")?;
                tx.set_position(word(args, 2), word(args, 4));
            }
            (b"raise", 3) => tx.raise_versions(version(word(args, 2)).ok_or(BAD_VERSION)?),
            (b"stage", 2) => {
                tx.set_following_field(Following::STAGING, &[1]);
                // The rest of the batch logs nothing for subscribers and Redis replicas.
                (tx.options.events, tx.options.propagates) = (Events::NONE, false);
                (tx.db, self.is_staged) = (StrongDb::FIRST.staging(), true);
            }
            (b"sweep", 4) => self.sweep(args)?,
            (b"switch", 3..) => {
                let named = args.from(2).iter().map(|db| numbered(tx, integer(db).unwrap_or(-1)));
                let databases = named.collect::<Result<_, _>>();
                switch(tx, databases.map_err(|error| error.to_string())?);
            }
            _ => return Err("ERR unknown subcommand or wrong number of arguments".to_owned()),
        }
        Ok(())
    }

    fn sweep(&mut self, args: Args<'_>) -> Result<(), &'static str> {
        let slot = |at| integer(word(args, at)).and_then(|slot| u32::try_from(slot).ok());
        let (first, last) = slot(2).zip(slot(3)).ok_or(BAD_SLOT)?;
        if first > last || last >= self.tx.peek_tables().keys.slots() {
            return Err(BAD_SLOT);
        }
        let mark = self.tx.following().mark().ok_or("ERR FOLLOW SWEEP without FOLLOW MARK")?;
        for slot in first..=last {
            self.tx.sweep(slot, mark);
            if self.tx.has_too_many_changes(self.changes) {
                break;
            }
        }
        Ok(())
    }

    /// Accepts the commands that a primary sends and that change no data.
    fn pass(&mut self, called: &Spec) -> Result<(), String> {
        match (called.name, self.is_in_transaction) {
            ("exec", false) => return Err("ERR EXEC without MULTI".to_owned()),
            ("multi", true) => return Err("ERR MULTI calls can not be nested".to_owned()),
            ("exec" | "multi", _) => self.is_in_transaction ^= true,
            ("ping" | "replconf" | "script|flush" | "script|load", _) => {}
            _ => return Err("ERR this command can't be part of a batch".to_owned()),
        }
        Ok(())
    }

    /// Returns the error for the command that follows those that have run.
    #[cold]
    fn failure(&self, name: &[u8], error: &str) -> Halt {
        let (number, name) = (self.count + 1, &name[..name.len().min(NAME_SIZE_MAX)]);
        let name = name.escape_ascii().to_string().to_ascii_uppercase();
        Halt::Error(format!("ERR command {number} of the batch ({name}) failed: {error}"))
    }
}
