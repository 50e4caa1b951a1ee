//! The client that creates and deletes users, at whichever side lets it.
//!
//! Each user is created once and deleted at most once, so a late request does not undo an acknowledged one.

use std::collections::BTreeMap;

use data::{command::op::Answer, store::strong::Tables};

use crate::{
    case::Side,
    chance::Chance,
    event_sim::{
        World,
        shards::{connection::Connection, setup::MS},
    },
};

const TIMEOUT: u64 = 2000 * MS;
const PAUSE_MAX: u64 = 600 * MS;

pub(super) struct Administrator {
    chance: Chance,
    side: Side,
    created: u64,
    /// The last change of each user, if that was acknowledged.
    acknowledged: BTreeMap<String, Change>,
    request: Option<Request>,
    /// When the client sends its next request, or gives up the current one.
    turn: u64,
}

struct Change {
    creates: bool,
    acknowledged_at: u64,
}

struct Request {
    connection: Connection,
    user: String,
    creates: bool,
}

impl Administrator {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            chance: Chance::new(seed, "administrator", 0),
            side: Side::Source,
            created: 0,
            acknowledged: BTreeMap::new(),
            request: None,
            turn: 0,
        }
    }

    /// With `may_roam`, the client goes to the other side when it is refused.
    pub(super) fn run(&mut self, world: &mut World<'_>, may_roam: bool) {
        let now = world.now_us();
        let Some(Request { connection, user, creates }) = &mut self.request else {
            if now >= self.turn {
                self.send(world);
            }
            return;
        };
        let answer = connection.poll(world).pop();
        match &answer {
            None if now < self.turn && !connection.is_closed(world) => return,
            Some(Answer::Ok | Answer::Integer(_)) => {
                let change = Change { creates: *creates, acknowledged_at: now };
                self.acknowledged.insert(user.clone(), change);
            }
            Some(Answer::Error(text)) if may_roam && text.starts_with("READONLY") => {
                self.side = self.side.other();
            }
            Some(_) | None => {}
        }
        world.log(format_args!("the change of {user} at n{} gets {answer:?}", connection.node));
        self.disconnect(world);
    }

    /// Moves to the target after a forced promotion, which may lose the changes from `time` on.
    pub(super) fn give_up_source(&mut self, world: &mut World<'_>, time: u64) {
        self.acknowledged.retain(|_, change| change.acknowledged_at < time);
        self.side = Side::Target;
        self.disconnect(world);
    }

    /// Returns a user whose acknowledged change is not in the tables of a first shard.
    pub(super) fn lost_change(&self, tables: &Tables) -> Option<&String> {
        let exists = |user: &str| tables.metadata.users().catalog.value(user.as_bytes()).is_some();
        let lost = self.acknowledged.iter().find(|(user, change)| exists(user) != change.creates);
        lost.map(|(user, _)| user)
    }

    fn send(&mut self, world: &mut World<'_>) {
        let existing = self.acknowledged.iter().filter(|(_, change)| change.creates);
        let existing = Vec::from_iter(existing.map(|(user, _)| user));
        let creates = existing.len() < 3;
        self.created += u64::from(creates);
        let user = if creates { format!("user{}", self.created) } else { existing[0].clone() };
        self.acknowledged.remove(&user);
        let member = self.chance.below(world.case.cluster_size() as u64) as usize;
        let connection = Connection::open(world, world.case.nodes_of(self.side).start + member, 0);
        let verb = if creates { "SETUSER" } else { "DELUSER" };
        connection.send(world, &format!("ACL {verb} {user}"));
        self.request = Some(Request { connection, user, creates });
        self.turn = world.now_us() + TIMEOUT;
    }

    fn disconnect(&mut self, world: &mut World<'_>) {
        if let Some(request) = self.request.take() {
            request.connection.reset(world);
        }
        self.turn = world.now_us() + self.chance.below(PAUSE_MAX);
    }
}
