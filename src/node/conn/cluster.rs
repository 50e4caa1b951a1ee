//! What differs for a connection that came to the cluster port.

use super::{Connection, Host, Role};
use base::proto::Style;
use data::{
    command::{Fact, facts},
    tx::Extent,
};

impl Connection {
    /// The connection came to the cluster port. That holds for all its life.
    pub fn speak_cluster(&mut self) {
        (self.speaks_cluster, self.strong.context.extent) = (true, Extent::Shard);
    }

    pub const fn speaks_cluster(&self) -> bool {
        self.speaks_cluster
    }

    /// The role in the reply to HELLO; none on any other port.
    pub(super) fn role_name(&self, host: &impl Host) -> Option<&'static str> {
        self.speaks_cluster.then(|| match host.role() {
            Role::Master => "master",
            Role::Replica { .. } => "replica",
        })
    }

    /// ROLE on the cluster port.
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
