//! CLUSTER and ASKING on the cluster port. Questions about the topology are passed on to the node.

use crate::{
    client::{
        executor::{Executor, Place, fail},
        inquiry::About,
    },
    cluster::{Question, keys::KeysInSlot, public_shard_id},
    conn::Done,
    directory::public_id,
    failover::Target,
};
use base::{
    proto::{Args, reply::ReplyWriter},
    slot::Slot,
};
use data::{
    acl::User,
    command::{Fact, cluster::ClusterAsk, facts},
};

impl Executor<'_> {
    /// Runs CLUSTER or ASKING. `user` is the client's user, or `None` if that user is unrestricted.
    pub(super) fn cluster(
        &mut self,
        place: Place,
        args: Args<'_>,
        user: Option<&User>,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let ask = match ClusterAsk::parse(args, self.setup.slots) {
            Ok(ask) => ask,
            Err(error) => return fail(error, reply),
        };
        let (shard, db) = (self.members.cluster_id(), (place.db, place.strong_db));
        let (store, wall_ms) = (&self.replica.store, self.now.wall_ms);
        let keys = |slot| KeysInSlot { store, db, slot, wall_ms, user };
        match ask {
            ClusterAsk::Asking => reply.ok(),
            ClusterAsk::CountKeysInSlot(slot) => {
                keys(slot).count(reply);
                return Done::Now(self.all_durable());
            }
            ClusterAsk::Failover => {
                return self.inquire_alone(place.ticket, About::Failover(Target::ThisNode, None));
            }
            ClusterAsk::GetKeysInSlot(slot, most) => {
                keys(slot).list(most, reply);
                return Done::Now(self.all_durable());
            }
            ClusterAsk::Help => facts::answer(Fact::SubHelp("CLUSTER"), reply),
            ClusterAsk::Info => return self.ask_topology(place, Question::Info),
            ClusterAsk::KeySlot(key) => reply.integer(Slot::of(key, self.setup.slots).0.into()),
            ClusterAsk::Links => reply.array(0),
            ClusterAsk::MyId => reply.bulk(public_id(shard, self.members.me()).as_bytes()),
            ClusterAsk::MyShardId => reply.bulk(public_shard_id(shard).as_bytes()),
            ClusterAsk::Nodes => return self.ask_topology(place, Question::Nodes),
            ClusterAsk::Replicas(id) => return self.ask_topology(place, Question::replicas(id)),
            ClusterAsk::Shards => return self.ask_topology(place, Question::Shards),
            ClusterAsk::Slots => return self.ask_topology(place, Question::Slots),
        }
        Done::Now(None)
    }

    fn ask_topology(&mut self, place: Place, question: Question) -> Done {
        self.inquire_alone(place.ticket, About::Topology(question))
    }
}
