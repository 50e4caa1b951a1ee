//! The commands of a script: which ones it may call, and what they come to.

use smallvec::SmallVec;

use super::{DENIALS_MAX, budget};
use crate::{
    acl::{Context, Denial, User},
    command::{
        Command, CommandError, Spec,
        batch::{Call, Keyspace, Step, push_pair},
        op::{Action, Answer, Op},
    },
};
use base::{proto::Args, record::Db, rng::Rng};

/// Steps for reading or writing one key.
const KEY_STEPS: usize = 32;
/// Bytes of a key that an error repeats.
const SHOWN_MAX: usize = 256;

type Answered = Result<Answer<'static>, String>;

/// What the libraries need of the script's [`Session`], without its lifetime.
pub(super) trait Host {
    fn call(&mut self, request: Args<'_>) -> Answered;
    /// Whether the user's rules allow a request.
    fn permits(&self, called: &Spec, request: Args<'_>) -> bool;
    fn random_bits(&mut self) -> u64;
    /// Whether the script gets the replies to its commands as in RESP3.
    fn is_resp3(&self) -> bool;
    fn set_resp3(&mut self, on: bool);
}

/// One run of a script.
pub(super) struct Session<'a> {
    call: &'a Call<'a>,
    /// Sorted.
    keys: SmallVec<[&'a [u8]; 4]>,
    keyspace: &'a mut dyn Keyspace,
    user: Option<&'a User>,
    denials: &'a mut Vec<Denial>,
    wall_ms: u64,
    rng: &'a mut Rng,
    resp3: bool,
}

impl Host for Session<'_> {
    fn call(&mut self, request: Args<'_>) -> Answered {
        let called = Spec::of(request).map_err(|error| match error {
            CommandError::Arity { .. } => {
                "ERR Wrong number of args calling Redis command from script".to_owned()
            }
            _ => {
                let name = shown(request.get(0).unwrap_or_default());
                format!("ERR Unknown Redis command called from script: '{name}'")
            }
        })?;
        self.admit(called, request)?;
        let command = Command::of(called, request).map_err(|error| error.to_string())?;
        match self.execute(called, command)? {
            Answer::Error(error) => Err(error.into_owned()),
            answer => Ok(answer),
        }
    }

    fn permits(&self, called: &Spec, request: Args<'_>) -> bool {
        self.user.is_none_or(|user| user.check(called, request, Db::STRONG).is_ok())
    }

    fn random_bits(&mut self) -> u64 {
        self.rng.bits()
    }

    fn is_resp3(&self) -> bool {
        self.resp3
    }

    fn set_resp3(&mut self, on: bool) {
        self.resp3 = on;
    }
}

impl<'a> Session<'a> {
    pub(super) fn new(
        call: &'a Call<'a>,
        keyspace: &'a mut dyn Keyspace,
        (user, denials): (Option<&'a User>, &'a mut Vec<Denial>),
        (wall_ms, rng): (u64, &'a mut Rng),
    ) -> Self {
        let mut keys: SmallVec<_> = call.keys.iter().collect();
        keys.sort_unstable();
        Self { call, keys, keyspace, user, denials, wall_ms, rng, resp3: false }
    }

    pub(super) fn has_written(&self) -> bool {
        self.keyspace.has_written()
    }

    fn admit(&mut self, called: &Spec, request: Args<'_>) -> Result<(), String> {
        if let Some(user) = self.user
            && let Err(denied) = user.check(called, request, Db::STRONG)
        {
            if self.denials.len() < DENIALS_MAX {
                self.denials.push(Denial::new(denied, Context::Script, called.name, user.name()));
            }
            let error = denied.error(called, user.name());
            return Err(format!("ERR ACL failure in script: {error}"));
        }
        if self.call.read_only && called.is("write") {
            return Err("ERR Write commands are not allowed from read-only scripts.".to_owned());
        }
        match self.call.shortage {
            Some(error) if called.is("denyoom") => Err(error.to_owned()),
            Some(_) | None => Ok(()),
        }
    }

    fn execute(&mut self, called: &Spec, command: Command<'_>) -> Answered {
        let count = |answers: Vec<Answer<'_>>| {
            Answer::Integer(answers.iter().filter(|one| **one == Answer::Integer(1)).count() as i64)
        };
        match command {
            Command::Op { op, .. } => {
                self.check_declared([op.key])?;
                self.step(&Step::Op(op))
            }
            Command::Copy { from, to, how, .. } => {
                self.check_declared([from, to])?;
                self.step(&Step::Copy { from, to, how })
            }
            Command::Del { keys } => self.each(ops(keys, Action::Delete)).map(count),
            Command::Exists { keys } => self.each(ops(keys, Action::Exists)).map(count),
            Command::MGet { keys } => self.each(ops(keys, Action::Get)).map(Answer::List),
            Command::MSet { pairs } => {
                let sets = pairs.pairs().map(|(key, value)| Op::new(key, Action::set(value)));
                self.each(sets).map(|_| Answer::Ok)
            }
            Command::MSetNx { pairs: all } => {
                self.check_declared(all.pairs().map(|(key, _)| key))?;
                let mut pairs = Vec::new();
                all.pairs().for_each(|(key, value)| push_pair(&mut pairs, key, value));
                self.step(&Step::SetAll { pairs: &pairs })
            }
            Command::Echo { message } | Command::Ping { message: Some(message) } => {
                Ok(Answer::Bulk(message.to_vec().into()))
            }
            Command::Ping { message: None } => Ok(Answer::Status("PONG".into())),
            Command::Select { db: Db::STRONG } => Ok(Answer::Ok),
            Command::Select { .. } => Err("ERR a script can use database 0 only".to_owned()),
            Command::Time => Ok(Answer::time(self.wall_ms)),
            _ => {
                Err(format!("ERR This Redis command is not allowed from script: '{}'", called.name))
            }
        }
    }

    fn each<'k>(
        &mut self,
        ops: impl Iterator<Item = Op<'k>> + Clone,
    ) -> Result<Vec<Answer<'static>>, String> {
        self.check_declared(ops.clone().map(|op| op.key))?;
        ops.map(|op| self.step(&Step::Op(op))).collect()
    }

    /// Of any other key this node may not be the leader, or not have the newest value.
    fn check_declared<'k>(&self, keys: impl IntoIterator<Item = &'k [u8]>) -> Result<(), String> {
        let is_declared = |key: &[u8]| self.keys.binary_search_by(|own| (*own).cmp(key)).is_ok();
        match keys.into_iter().find(|key| !is_declared(key)) {
            None => Ok(()),
            Some(key) => Err(format!(
                "ERR Script attempted to access the undeclared key '{}'; pass it in KEYS",
                shown(key)
            )),
        }
    }

    fn step(&mut self, step: &Step<'_>) -> Answered {
        let (answer, bytes) = self.keyspace.execute(step);
        budget::add(KEY_STEPS + budget::steps_of(bytes));
        // One MGET can copy a large value thousands of times.
        if budget::has_steps() { Ok(answer) } else { Err(String::new()) }
    }
}

fn ops<'k>(keys: Args<'k>, action: Action<'k>) -> impl Iterator<Item = Op<'k>> + Clone {
    keys.iter().map(move |key| Op::new(key, action))
}

fn shown(word: &[u8]) -> impl std::fmt::Display {
    String::from_utf8_lossy(&word[..word.len().min(SHOWN_MAX)])
}
