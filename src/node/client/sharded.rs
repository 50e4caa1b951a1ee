//! The commands of databases 1 and 2 that need special handling with several shards, because they would otherwise see
//! only this node's replica.

use std::sync::Arc;

use crate::{
    client::executor::{Executor, Place, fail},
    conn::Done,
    replica::keyspace::Scan,
    reply_to::ReplyTo,
    shards::levels::Whole,
};
use base::{proto::reply::ReplyWriter, record::Db};
use data::{
    acl::User,
    command::{Ask, Command},
};

const NOT_HERE: &str = "ERR this command shows the copy of one shard, and this node does not serve the key; \
    SHARDS lists the nodes of the others";

impl Executor<'_> {
    /// Handles such a command across shards. Returns `None` if there is only one shard, and for any other command.
    #[inline(always)]
    pub(super) fn among_shards(
        &mut self,
        place: Place,
        command: &Command<'_>,
        user: Option<&Arc<User>>,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Done> {
        (self.levels.is_some() && place.db != Db::STRONG).then_some(())?;
        let viewer = user.filter(|user| !user.sees_all(place.db.number())).cloned();
        self.ask_shards(place, command, viewer, reply)
    }

    #[cold]
    fn ask_shards(
        &mut self,
        Place { db, ticket, speaks_cluster, .. }: Place,
        command: &Command<'_>,
        viewer: Option<Arc<User>>,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Done> {
        let (levels, link, style) = (self.levels.as_deref_mut()?, self.link, reply.style());
        let slots = || levels.extent(speaks_cluster, self.setup.slots);
        let whole = match *command {
            Command::Ask(Ask::MemoryUsage(key)) | Command::Replicas { key } => {
                return (!levels.is_here(link, key)).then(|| fail(NOT_HERE, reply));
            }
            Command::DbSize => Whole::count(slots()),
            Command::FlushDb => {
                self.wrote.note(db);
                Whole::flush(slots(), speaks_cluster)
            }
            Command::Keys { pattern } => Whole::keys(slots(), pattern, style),
            Command::RandomKey => Whole::random(slots(), self.rng, style),
            Command::Scan { cursor, pattern, count, nothing } => {
                Whole::scan(slots(), &Scan { cursor, pattern, count, nothing, user: None }, style)
            }
            _ => return None,
        };
        let origin = ReplyTo::Client { link, ticket };
        levels.submit_whole(self.now.mono, (link, origin), db, whole.only_for(viewer, db));
        Some(Done::Alone(0))
    }
}
