//! Clients that time out at a frozen node, close their connections, and write the same keys at another node. When the
//! first node wakes, it must neither run their writes nor relay them to another shard.

use base::record::Db;
use data::{command::op::Answer, store::strong::StrongDb};
use node::Node;

use super::{connection::Connection, setup::MS};
use crate::{case::FaultClass, event_sim::World, oracle::Failure};

const ORACLE: &str = "late";
const TIMEOUT: u64 = 500 * MS;
/// The value of the write that a client gives up.
const OLD: &str = "old";

#[derive(Debug, Default)]
pub(super) struct LateWrites {
    writes: Vec<Write>,
}

#[derive(Debug)]
struct Write {
    /// The index of the fault that has frozen the node.
    fault: usize,
    db: Db,
    key: String,
    connection: Connection,
    sent_at: u64,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Sent,
    GivenUp,
    /// The node was frozen from before the write until long after the close.
    Late,
}

impl LateWrites {
    /// Sends a write for each kind of database, if the freeze is long enough for the node to notice it.
    pub(super) fn on_frozen(&mut self, world: &mut World<'_>, fault: usize, node: usize) {
        if world.case.faults[fault].for_ms <= world.case.config.timing.request.0 {
            return;
        }
        for db in [Db::STRONG, Db::QUORUM, Db::EVENTUAL] {
            let (key, connection) =
                (format!("late{fault}"), Connection::open(world, node, db.number()));
            connection.send(world, &format!("SET {key} {OLD}"));
            self.writes.push(Write {
                fault,
                db,
                key,
                connection,
                sent_at: world.now_us(),
                stage: Stage::Sent,
            });
        }
    }

    /// Decides which writes must be refused. Another fault may have woken the node, or may keep it in a long turn.
    pub(super) fn before_fault_ends(&mut self, world: &mut World<'_>, fault: usize) {
        for write in self.writes.iter_mut().filter(|write| write.fault == fault) {
            let host = &world.hosts[write.connection.node];
            let is_frozen =
                host.paused && host.paused_us <= write.sent_at && host.long_turn.is_none();
            if is_frozen && write.stage == Stage::GivenUp {
                write.stage = Stage::Late;
                world.fired[FaultClass::LateWrite as usize] += 1;
            }
        }
    }

    /// Repeats the writes that have timed out. The clients close only their sending sides, which a node can't tell from
    /// a full close, so that its replies can be checked.
    pub(super) fn run(&mut self, world: &mut World<'_>) -> Result<(), Failure> {
        for write in &mut self.writes {
            if write.stage == Stage::Sent && world.now_us() >= write.sent_at + TIMEOUT {
                write.retry(world);
            }
            if write.stage == Stage::Late
                && let Some(answer) = write.connection.poll(world).pop()
                && !matches!(&answer, Answer::Error(error) if !error.starts_with("INDOUBT"))
            {
                return Err(write.failure(&format!("is answered {answer:?}")));
            }
        }
        Ok(())
    }

    /// Checks that no node has the value of a late write.
    pub(super) fn check_stores(&self, world: &World<'_>) -> Result<(), Failure> {
        for write in self.writes.iter().filter(|write| write.stage == Stage::Late) {
            let has_it = |id: &usize| world.node(*id).is_some_and(|node| write.is_stored_at(node));
            if let Some(id) = (0..world.hosts.len()).find(has_it) {
                return Err(write.failure(&format!("has taken effect at n{id}")));
            }
        }
        Ok(())
    }
}

impl Write {
    fn retry(&mut self, world: &mut World<'_>) {
        self.stage = Stage::GivenUp;
        self.connection.leave(world);
        let count = world.hosts.len();
        let mut others = (1..count).map(|ahead| (self.connection.node + ahead) % count);
        if let Some(other) = others.find(|other| world.has_joined(*other)) {
            Connection::open(world, other, self.db.number())
                .send(world, &format!("SET {} new", self.key));
        }
    }

    fn is_stored_at(&self, node: &Node) -> bool {
        let (databases, key) = (node.databases(), self.key.as_bytes());
        let record = if self.db == Db::STRONG {
            databases.strong.keys.get(StrongDb::FIRST, key)
        } else {
            databases.store.get(self.db, key)
        };
        record.is_some_and(|record| record.value == Some(OLD.as_bytes()))
    }

    fn failure(&self, what: &str) -> Failure {
        let detail = format!(
            "the write that was given up while n{} was frozen {what}",
            self.connection.node
        );
        Failure::of_key(ORACLE, self.db.number(), self.key.as_bytes(), detail)
    }
}
