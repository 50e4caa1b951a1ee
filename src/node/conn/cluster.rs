//! The special behavior of a connection to the cluster port, and the replies that report the node's role.

use super::{Connection, Host, Role, cluster_down::as_cluster_down};
use base::proto::Style;
use data::{
    command::{Fact, facts},
    tx::Extent,
};

impl Connection {
    /// Marks this as a connection to the cluster port, for its whole lifetime.
    pub fn speak_cluster(&mut self) {
        (self.replies.speaks_cluster, self.strong.context.extent) = (true, Extent::Shard);
    }

    pub const fn speaks_cluster(&self) -> bool {
        self.replies.speaks_cluster
    }

    /// Returns the CLUSTERDOWN error that replaces `reply`, if that complete reply is a NOREPLICAS error and this is a
    /// connection to the cluster port.
    #[inline]
    pub(crate) fn renamed_refusal(&self, reply: &[u8], style: Style) -> Option<Vec<u8>> {
        as_cluster_down(reply, style).filter(|_| self.speaks_cluster())
    }

    /// Ends READONLY on the cluster port, because the client may take this node for a master. Some clients send
    /// READONLY to every node, and a master of Redis Cluster ignores it. Clients send writes only to a master.
    pub(crate) const fn stop_replica_reads(&mut self) {
        self.readonly &= !self.speaks_cluster();
    }

    /// Returns the `mode` and `role` fields of the reply to HELLO.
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
