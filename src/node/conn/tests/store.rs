//! A host for tests: the real commands for the strong databases, and a map for the other two.

use std::collections::{BTreeMap, VecDeque};

use super::super::*;
use base::{record::Version, rng::Rng};
use data::{
    command::op::{Action, Held},
    lua::Engine,
    store::strong::Tables,
    tx::{self, Mode, Options, Requests, Tx},
};

pub(super) struct Store {
    tables: Tables,
    map: BTreeMap<(Db, Vec<u8>), Vec<u8>>,
    /// The replies of each run that have not been delivered to the connection yet.
    runs: VecDeque<(Ticket, tx::Replies)>,
}

impl Store {
    pub(super) fn new() -> Self {
        Self { tables: Tables::new(1, 1), map: BTreeMap::new(), runs: VecDeque::new() }
    }

    /// Delivers the replies of the first run. Returns whether there was a run.
    pub(super) fn deliver(&mut self, connection: &mut Connection, limits: &Limits) -> bool {
        let Some((_, replies)) = self.runs.pop_front() else { return false };
        connection.give(replies.bytes(0, replies.len()));
        connection.end_place(true, limits);
        true
    }
}

impl Host for Store {
    fn execute(&mut self, mut request: Request<'_>) -> Done {
        match *request.command {
            Command::Op { op } => {
                assert_ne!(request.db, Db::STRONG, "that is submitted");
                let place = (request.db, op.key.to_vec());
                let held = |value| Held { value, expires_at_ms: None, version: Version::NONE };
                op.answer(self.map.get(&place).map(Vec::as_slice).map(held), 0)
                    .write(&mut request.reply);
                match op.action {
                    Action::Delete => drop(self.map.remove(&place)),
                    Action::Set { .. } => drop(self.map.insert(place, op.value.to_vec())),
                    _ => {}
                }
            }
            Command::DbSize => request.reply.integer(self.map.len() as i64),
            other => request.reply.error(format_args!("ERR no {other:?} here")),
        }
        Done::Now(None)
    }

    fn submit(&mut self, request: Submission<'_>) -> Result<(), String> {
        let mut requests = Requests::new(request.context.clone());
        requests.push_run((request.called, request.args), request.more);
        if self.runs.back().is_none_or(|(ticket, _)| *ticket != request.ticket) {
            self.runs.push_back((request.ticket, tx::Replies::default()));
        }
        let (_, replies) = self.runs.back_mut().expect("there is a run");
        let (mut changes, mut rng, mode) =
            (Vec::new(), Rng::new(1), Mode::Leader { floor: Version::NONE });
        let mut tx = Tx::new(&mut self.tables, &mut changes, &mut rng, Options::new(mode, 0));
        let mut lua = Engine::new(&Limits::DEFAULT);
        requests.run(0, &mut tx, &mut lua, replies, |_, _, _| true);
        Ok(())
    }
}
