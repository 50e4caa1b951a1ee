//! What differs for a connection that came to the cluster port, and the replies that tell the node's role.

use super::{Connection, Host, Role, cluster_down::as_cluster_down};
use base::proto::Style;
use data::{
    command::{Fact, facts},
    tx::Extent,
};

impl Connection {
    /// The connection came to the cluster port. That holds for all its life.
    pub fn speak_cluster(&mut self) {
        (self.replies.speaks_cluster, self.strong.context.extent) = (true, Extent::Shard);
    }

    pub const fn speaks_cluster(&self) -> bool {
        self.replies.speaks_cluster
    }

    /// What this client gets in place of a whole reply, if that is a refusal and the client speaks cluster.
    #[inline]
    pub(crate) fn renamed_refusal(&self, reply: &[u8], style: Style) -> Option<Vec<u8>> {
        as_cluster_down(reply, style).filter(|_| self.speaks_cluster())
    }

    /// Ends READONLY on the cluster port, because the client may take this node for a master. Some clients send
    /// READONLY to every node, and a master of Redis Cluster ignores it. Only a master gets writes.
    pub(crate) const fn stop_replica_reads(&mut self) {
        self.readonly &= !self.speaks_cluster();
    }

    /// For the reply to HELLO.
    pub(super) fn mode_and_role(&self, host: &impl Host) -> (&'static str, &'static str) {
        let mode = if self.speaks_cluster() { "cluster" } else { "standalone" };
        (mode, if host.role() == Role::Master { "master" } else { "replica" })
    }

    /// Answers ROLE.
    pub(super) fn tell_role(&mut self, role: &Role, style: Style) {
        self.replies.say(style, |reply| match role {
            Role::Master => facts::answer(Fact::Role, reply),
            Role::Replica { host, port, is_linked } => {
                reply.array(5);
                reply.bulk(b"slave");
                reply.bulk(host.as_bytes());
                reply.integer(i64::from(*port));
                reply.bulk(if *is_linked { b"connected" } else { b"connect" });
                reply.integer(0);
            }
        });
    }
}
