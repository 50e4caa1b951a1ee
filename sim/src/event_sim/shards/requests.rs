//! The requests of clients: how they are drawn and encoded, and how their replies are parsed.

use super::{
    model::{Action, COUNTER, LISTS, NAMES, PIECE_SIZE, Reply, STRINGS},
    setup::Setup,
};
use crate::{case::Shards, chance::Chance};
use data::command::{op::Answer, script};

/// Writes are numbered above this. No counter gets that high, so a counter's value is never mistaken for the number of
/// a write.
const COUNT_MAX: u32 = 1000;
/// A script that runs the commands in its arguments. Each command ends with an argument that is a semicolon. Tabs stand
/// for spaces.
const SCRIPT: &str = "local\treplies,words={},{}\t\
    for\t_,word\tin\tipairs(ARGV)\tdo\t\
        if\tword~=';'\tthen\twords[#words+1]=word\telse\t\
            local\treply=redis.pcall(unpack(words))\t\
            local\terr=type(reply)=='table'\tand\treply.err\t\
            if\terr\tand\tnot\terr:find('no.such.key')\tthen\terror(reply)\tend\t\
            replies[#replies+1],words=reply,{}\t\
        end\t\
    end\t\
    return\treplies";
/// Errors after which a request has had no effect.
const REFUSALS: [&str; 8] =
    ["CLUSTERDOWN", "EXECABORT", "LOADING", "MISCONF", "MOVED", "NOREPLICAS", "NOSCRIPT", "OOM"];

#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) form: Form,
    /// The action on each tag, with the tag's index. Each part is atomic by itself.
    pub(super) parts: Vec<(usize, Action)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Del,
    /// The actions of a transaction, run as a script. `Eval` sends the script's text, and `EvalSha` its hash.
    Eval,
    EvalSha,
    Flush,
    MGet,
    MSet,
    /// A request with a single part.
    Plain,
    /// A transaction that starts by reading this key. The key is also watched and read before MULTI.
    Watched(usize),
}

/// The outcome of a request.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    /// The reply for each part, or `None` where the request's reply does not reveal it.
    Answered(Vec<Option<Reply>>),
    /// A watched key has changed.
    Aborted,
    InDoubt,
    /// The request was refused and had no effect.
    Refused,
}

/// Draws requests.
#[derive(Debug)]
pub(super) struct Source<'a> {
    setup: &'a Setup,
    chance: Chance,
    last_number: u32,
    /// For each slot that clients use, the index of the current tag.
    current: Vec<usize>,
}

impl<'a> Source<'a> {
    pub(super) fn new(setup: &'a Setup) -> Self {
        let chance = Chance::new(setup.seed, "shard requests", 0);
        Self { setup, chance, last_number: COUNT_MAX, current: (0..setup.used_slots).collect() }
    }

    /// Makes later requests use the successor of this tag, if it has one.
    pub(super) fn retire(&mut self, tag: usize) {
        let (slot, next) = (tag % self.setup.used_slots, tag + self.setup.used_slots);
        if next < self.setup.tags.len() {
            self.current[slot] = self.current[slot].max(next);
        }
    }

    /// Returns the indexes of all tags that have been in use so far.
    pub(super) fn used(&self) -> impl Iterator<Item = usize> {
        (0..self.setup.tags.len()).filter(|tag| *tag <= self.current[tag % self.setup.used_slots])
    }

    /// Draws a request. If `hot` names a tag, half of the requests are for its slot.
    pub(super) fn any(&mut self, hot: Option<usize>) -> Request {
        let (tags, tag) = (self.setup.tags.len(), self.tag(hot));
        if self.chance.below(1000) < self.setup.shards.flushes {
            let parts = (0..tags).map(|tag| (tag, Action::Flush)).collect();
            return Request { form: Form::Flush, parts };
        }
        let key = self.chance.pick(&STRINGS);
        let (form, action) = match self.chance.below(100) {
            // Fields have no MGET and MSET.
            0..16 if self.setup.shards.has_fields => (Form::Plain, self.action_on_field(key)),
            0..8 => return self.split(tag, Form::MGet),
            8..16 => return self.split(tag, Form::MSet),
            16..18 => return self.split(tag, Form::Del),
            18..24 => {
                let all = (0..self.chance.between(2, 3)).map(|_| self.action()).collect();
                (Form::Plain, Action::Multi(all))
            }
            24..27 => {
                let set = Action::Set(key, self.numbers(1).start, None);
                (Form::Watched(key), Action::Multi(vec![Action::Get(key), set]))
            }
            // An eviction would look like an early expiry. Without such keys, the model shows that no other key is
            // evicted.
            27..30 if !self.setup.evicts => {
                let life = self.chance.pick(&[3, 20, 200, 1000]);
                (Form::Plain, Action::Set(key, self.numbers(1).start, Some(life)))
            }
            30..32 => (Form::Plain, Action::BlockingPop(self.chance.pick(&LISTS), 10)),
            32..40 => (Form::Plain, Action::Version(self.chance.pick(&[key, COUNTER]))),
            40..55 if self.setup.shards.has_scripts => {
                let all = (0..self.chance.between(1, 3)).map(|_| self.action()).collect();
                (self.chance.pick(&[Form::Eval, Form::EvalSha]), Action::Multi(all))
            }
            _ => (Form::Plain, self.action()),
        };
        Request { form, parts: vec![(tag, action)] }
    }

    /// Like `any`, but draws a request for a single slot, as a client in cluster mode needs.
    pub(super) fn of_one_slot(&mut self, hot: Option<usize>) -> Request {
        let mut drawn = std::iter::repeat_with(|| self.any(hot));
        drawn.find(|request| request.parts.len() == 1).expect("most have one part")
    }

    pub(super) fn wait(&mut self, hot: Option<usize>) -> Request {
        let (list, timeout) = (self.chance.pick(&LISTS), self.chance.pick(&[0, 0, 100, 2500]));
        Request::plain(self.tag(hot), Action::BlockingPop(list, timeout))
    }

    pub(super) fn push(&mut self, tag: usize, list: usize) -> Request {
        Request::plain(tag, Action::Push(list, self.numbers(1)))
    }

    fn tag(&mut self, hot: Option<usize>) -> usize {
        let any = self.chance.pick(&self.current);
        hot.filter(|_| self.chance.percent(50)).map_or(any, |hot| self.current[hot])
    }

    fn numbers(&mut self, count: u32) -> std::ops::Range<u32> {
        self.last_number += count;
        self.last_number - count + 1..self.last_number + 1
    }

    /// Draws an action that can be part of a transaction.
    fn action(&mut self) -> Action {
        let side = self.chance.below(2) as usize;
        let (string, list) = (STRINGS[side], LISTS[side]);
        let pair = self.chance.pick(&[STRINGS, STRINGS, LISTS]);
        match self.chance.below(30) {
            0..5 => Action::Get(string),
            5..7 => Action::Get(COUNTER),
            7..9 => Action::Set(string, self.numbers(1).start, None),
            9..13 if self.setup.shards.has_fields => Action::Get(string),
            9..13 => Action::Append(string, self.numbers(1).start),
            13..18 => Action::Increment,
            18..21 => Action::Delete(self.chance.pick(&[string, string, list, COUNTER])),
            21 => Action::Rename(pair[side], pair[1 - side]),
            22 => Action::Copy(pair[side], pair[1 - side]),
            23..26 => {
                let count = self.chance.pick(&[1, 1, 2, 10]);
                Action::Push(list, self.numbers(count))
            }
            26..28 => Action::Pop(list),
            _ => Action::Range(list),
        }
    }

    /// Draws a read of a key that is a hash, or a write of its field with an expiry.
    fn action_on_field(&mut self, key: usize) -> Action {
        if self.setup.evicts || self.chance.percent(60) {
            return Action::Get(key);
        }
        Action::Set(key, self.numbers(1).start, Some(self.chance.pick(&[20, 200, 1000])))
    }

    /// Draws an MGET, MSET or DEL of one string key from each of several tags.
    fn split(&mut self, first: usize, form: Form) -> Request {
        let (tags, count) = (self.setup.used_slots, self.chance.between(2, 4) as usize);
        let part = |ahead| {
            let key = self.chance.pick(&STRINGS);
            let action = match form {
                Form::MGet => Action::Get(key),
                Form::MSet => Action::Set(key, self.numbers(1).start, None),
                _ => Action::Delete(key),
            };
            (self.current[(first + ahead) % tags], action)
        };
        Request { form, parts: (0..count.min(tags)).map(part).collect() }
    }
}

impl Request {
    pub(super) const fn is_flush(&self) -> bool {
        matches!(self.form, Form::Flush)
    }

    pub(super) fn plain(tag: usize, action: Action) -> Self {
        Self { form: Form::Plain, parts: vec![(tag, action)] }
    }

    /// Returns a transaction that reads all keys of a tag.
    pub(super) fn reading(tag: usize) -> Self {
        let gets = STRINGS.into_iter().chain([COUNTER]).map(Action::Get);
        Self::plain(tag, Action::Multi(gets.chain(LISTS.map(Action::Range)).collect()))
    }

    /// Returns the tags for which the request needs free memory. As in Redis, a script needs it only if its first
    /// write adds data.
    pub(super) fn growing(&self) -> impl Iterator<Item = usize> {
        let is_script = matches!(self.form, Form::Eval | Form::EvalSha);
        let parts = self.parts.iter().filter(move |(_, action)| match action {
            Action::Multi(all) if is_script => {
                all.iter().find(|action| action.may_write()).is_some_and(Action::adds_data)
            }
            _ => action.adds_data(),
        });
        parts.map(|(tag, _)| *tag)
    }

    /// Returns the commands to send for the request. Each command gets one reply.
    pub(super) fn commands(&self, setup: &Setup) -> Vec<String> {
        let written =
            |(tag, action): &(usize, Action)| command(&setup.tags[*tag], action, &setup.shards);
        // A multi-key command takes the arguments of the single-key commands, one after the other.
        let joined = |name: &str| {
            let all = self.parts.iter().map(written);
            vec![all.fold(name.to_owned(), |joint, one| joint + &one["GET".len()..])]
        };
        let (tag, all) = match (self.form, &self.parts[0]) {
            (Form::Del, _) => return joined("DEL"),
            (Form::Flush, _) => return vec!["FLUSHDB".to_owned()],
            (Form::MGet, _) => return joined("MGET"),
            (Form::MSet, _) => return joined("MSET"),
            (_, (tag, Action::Multi(all))) => (&setup.tags[*tag], all),
            (_, part) => return vec![written(part)],
        };
        if matches!(self.form, Form::Eval | Form::EvalSha) {
            let head = match self.form {
                Form::Eval => format!("EVAL {SCRIPT}"),
                _ => format!("EVALSHA {}", script::hex(&script::hash(SCRIPT.as_bytes()))),
            };
            let keys = NAMES.map(|name| format!("{tag}{name}")).join(" ");
            let add = |words, one| format!("{words} {} ;", command(tag, one, &setup.shards));
            return vec![all.iter().fold(format!("{head} {} {keys}", NAMES.len()), add)];
        }
        let mut commands = Vec::new();
        if let Form::Watched(key) = self.form {
            commands.push(format!("WATCH {tag}{}", NAMES[key]));
            commands.push(command(tag, &Action::Get(key), &setup.shards));
        }
        let queued = all.iter().map(|one| command(tag, one, &setup.shards));
        commands.extend(["MULTI".to_owned()].into_iter().chain(queued).chain(["EXEC".to_owned()]));
        commands
    }

    /// Returns the outcome of the request, given the replies to its commands. An error explains why those replies are
    /// impossible.
    pub(super) fn outcome(&self, answers: &[Answer<'_>]) -> Result<Outcome, &'static str> {
        const ODD: &str = "the reply does not fit the request";
        let (last, first) = (answers.last().ok_or(ODD)?, &self.parts[0].1);
        let is = |code: &str| matches!(last, Answer::Error(error) if error.starts_with(code));
        let replies = match (self.form, last) {
            _ if is("INDOUBT") => return Ok(Outcome::InDoubt),
            _ if REFUSALS.into_iter().any(is) => return Ok(Outcome::Refused),
            (Form::Watched(_), Answer::Nil) => return Ok(Outcome::Aborted),
            (Form::Watched(_), Answer::List(all))
                if !matches!(answers[1], Answer::Error(_)) && all.first() != Some(&answers[1]) =>
            {
                return Err(
                    "the transaction was carried out, although its watched key had changed",
                );
            }
            (Form::Del, Answer::Integer(_)) | (Form::Flush | Form::MSet, Answer::Ok) => {
                vec![None; self.parts.len()]
            }
            (Form::MGet, Answer::List(all)) if all.len() == self.parts.len() => {
                let each = all.iter().map(|answer| reply(first, answer).map(Some));
                each.collect::<Option<_>>().ok_or(ODD)?
            }
            (Form::Eval | Form::EvalSha | Form::Plain | Form::Watched(_), _) => {
                vec![Some(reply(first, last).ok_or(ODD)?)]
            }
            _ => return Err(ODD),
        };
        Ok(Outcome::Answered(replies))
    }
}

/// Formats the command for an action on one of a tag's keys.
fn command(tag: &str, action: &Action, shards: &Shards) -> String {
    let key = |key: usize| format!("{tag}{}", NAMES[key]);
    let expiry = |life: Option<u64>| life.map(|ms| format!(" PX {ms}")).unwrap_or_default();
    let piece = |number: u32, size: usize| {
        let end = format!("{number};");
        ".".repeat(size.saturating_sub(end.len())) + &end
    };
    // The name of the field is as long as a list element, so that the hashes of some runs are large.
    let field = || "f".repeat(shards.element_size);
    match *action {
        Action::Get(at) if shards.has_fields && at != COUNTER => {
            format!("HGET {} {}", key(at), field())
        }
        Action::Set(at, number, life) if shards.has_fields => {
            let (expiry, value) = (expiry(life), piece(number, PIECE_SIZE));
            format!("HSETEX {}{expiry} FIELDS 1 {} {value}", key(at), field())
        }
        Action::Append(at, number) => format!("APPEND {} {}", key(at), piece(number, PIECE_SIZE)),
        Action::BlockingPop(at, ms) => format!("BLPOP {} {}.{:03}", key(at), ms / 1000, ms % 1000),
        Action::Copy(from, to) => format!("COPY {} {} REPLACE", key(from), key(to)),
        Action::Delete(at) => format!("DEL {}", key(at)),
        Action::Get(at) => format!("GET {}", key(at)),
        Action::Increment => format!("INCR {}", key(COUNTER)),
        Action::Pop(at) => format!("LPOP {}", key(at)),
        Action::Push(at, ref numbers) => {
            numbers.clone().fold(format!("RPUSH {}", key(at)), |words, number| {
                words + " " + &piece(number, shards.element_size)
            })
        }
        Action::Range(at) => format!("LRANGE {} 0 -1", key(at)),
        Action::Rename(from, to) => format!("RENAME {} {}", key(from), key(to)),
        Action::Set(at, number, life) => {
            format!("SET {} {}{}", key(at), piece(number, PIECE_SIZE), expiry(life))
        }
        Action::Version(at) => format!("VERSION {}", key(at)),
        Action::Expire(..) | Action::Flush | Action::Multi(_) => {
            unreachable!("it is no command on a key")
        }
    }
}

fn reply(action: &Action, answer: &Answer<'_>) -> Option<Reply> {
    Some(match (action, answer) {
        (Action::BlockingPop(..), Answer::List(pair)) => Reply::Value(numbers(pair.get(1)?)?),
        (Action::Multi(all), Answer::List(each)) if all.len() == each.len() => Reply::Each(
            all.iter().zip(each).map(|(one, to)| reply(one, to)).collect::<Option<_>>()?,
        ),
        (Action::Range(_), Answer::List(all)) if all.is_empty() => Reply::Nil,
        (Action::Range(_), Answer::List(all)) => {
            Reply::Value(all.iter().map(numbers).collect::<Option<Vec<_>>>()?.concat())
        }
        (Action::Set(..), Answer::Integer(1))
        | (Action::Version(_), Answer::Bulk(_))
        | (_, Answer::Ok) => Reply::Ok,
        (_, Answer::Bulk(_)) => Reply::Value(numbers(answer)?),
        (_, Answer::Error(error)) if error.starts_with("ERR no such key") => Reply::NoSuchKey,
        (_, Answer::Integer(number)) => Reply::Number(*number),
        (_, Answer::Nil) => Reply::Nil,
        _ => return None,
    })
}

fn numbers(answer: &Answer<'_>) -> Option<Vec<u32>> {
    let Answer::Bulk(bytes) = answer else { return None };
    let pieces = str::from_utf8(bytes).ok()?.split_terminator(';');
    pieces.map(|piece| piece.rsplit('.').next()?.parse().ok()).collect()
}
