//! The commands of a script that is a step of a batch. It may touch only the keys that it has declared.

use smallvec::SmallVec;

use super::{Call, Keyspace, Step, push_pair};
use crate::{
    command::{
        Command, Spec,
        op::{Action, Answer, Op},
    },
    lua::{Commands, charge, shown},
};
use base::{proto::Args, record::Db, rng::Rng};

type Answered = Result<Answer<'static>, String>;

pub struct Declared<'a> {
    /// Sorted.
    keys: SmallVec<[&'a [u8]; 4]>,
    keyspace: &'a mut dyn Keyspace,
    wall_ms: u64,
    rng: &'a mut Rng,
}

impl Commands for Declared<'_> {
    fn call(&mut self, called: &'static Spec, request: Args<'_>) -> Answered {
        let command = Command::of(called, request).map_err(|error| error.to_string())?;
        match self.execute(called, command)? {
            Answer::Error(error) => Err(error.into_owned()),
            answer => Ok(answer),
        }
    }

    fn db_number(&self) -> u8 {
        0
    }

    fn has_written(&self) -> bool {
        self.keyspace.has_written()
    }

    fn rng(&mut self) -> &mut Rng {
        self.rng
    }
}

impl<'a> Declared<'a> {
    pub fn new(
        call: &Call<'a>,
        keyspace: &'a mut dyn Keyspace,
        wall_ms: u64,
        rng: &'a mut Rng,
    ) -> Self {
        let mut keys: SmallVec<_> = call.keys.iter().collect();
        keys.sort_unstable();
        Self { keys, keyspace, wall_ms, rng }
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
        charge(1, bytes).map(|()| answer)
    }
}

fn ops<'k>(keys: Args<'k>, action: Action<'k>) -> impl Iterator<Item = Op<'k>> + Clone {
    keys.iter().map(move |key| Op::new(key, action))
}
