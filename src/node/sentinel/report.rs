//! What the sentinel port tells one client, in the words of Redis Sentinel.
//!
//! No replicas are listed: every node says that it is a master, and clients check that.
//!
//! When nobody can be named, each question gets the reply that makes its clients try the next sentinel: a null for
//! the address, the flag `s_down` in the list of masters, and an error for a single master and for HELLO.

use std::net::IpAddr;

use super::watch::{Event, Watch};
use crate::directory::{Directory, Mode, public_id};
use base::{
    members::Members,
    proto::{Args, reply::ReplyWriter},
    record::NodeId,
};
use data::command::about::REDIS_VERSION;

pub(super) const NOBODY: &str =
    "NOREPLICAS this node reaches no leader, and can't name one that serves; ask another sentinel";
const QUESTIONS: &str = "ERR this port answers SENTINEL MASTERS and MYID, and with a name MASTER, \
    GET-MASTER-ADDR-BY-NAME, SENTINELS, REPLICAS, CKQUORUM and FAILOVER; the nodes elect their leader by themselves";

pub(super) struct Report<'a> {
    pub(super) name: &'a str,
    pub(super) directory: &'a Directory,
    pub(super) watch: &'a Watch,
    pub(super) members: &'a Members,
    /// The address at which the client has reached this node.
    pub(super) reached: IpAddr,
}

impl Report<'_> {
    pub(super) fn names_nobody(&self) -> bool {
        self.watch.named().is_none()
    }

    /// Answers SENTINEL. `words` follow that word.
    pub(super) fn answer(&self, words: Args<'_>, reply: &mut ReplyWriter<'_>) {
        let question = words.get(0).unwrap_or_default().to_ascii_lowercase();
        let is_ours = words.get(1) == Some(self.name.as_bytes());
        match (&question[..], words.len()) {
            (b"masters", 1) => {
                reply.array(1);
                self.master(reply);
            }
            (b"myid", 1) => reply.bulk(self.id(self.members.me()).as_bytes()),
            (b"get-master-addr-by-name", 2) => match self.watch.named().filter(|_| is_ours) {
                Some(member) => {
                    let (host, port) = self.address(member);
                    reply.array(2);
                    reply.bulk(host.as_bytes());
                    reply.bulk(port.to_string().as_bytes());
                }
                None => reply.null_list(),
            },
            (b"ckquorum" | b"failover" | b"master" | b"replicas" | b"sentinels" | b"slaves", 2)
                if !is_ours =>
            {
                let hint = format_args!("this cluster's is {}", self.name);
                reply.error_with_hint("ERR No such master with that name", hint);
            }
            (b"ckquorum" | b"master", 2) if self.names_nobody() => reply.error(NOBODY),
            (b"ckquorum", 2) => reply.simple("OK a majority of the nodes is in reach"),
            (b"master", 2) => self.master(reply),
            (b"replicas" | b"slaves", 2) => reply.array(0),
            (b"sentinels", 2) => self.sentinels(reply),
            _ => reply.error(QUESTIONS),
        }
    }

    pub(super) fn role(&self, reply: &mut ReplyWriter<'_>) {
        reply.array(2);
        reply.bulk(b"sentinel");
        reply.array(1);
        reply.bulk(self.name.as_bytes());
    }

    pub(super) fn info(&self) -> String {
        let (name, count) = (self.name, self.members.len());
        let (host, port) = self.address(self.watch.last_named());
        let status = if self.names_nobody() { "sdown" } else { "ok" };
        format!(
            "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\nrun_id:{}\r\ntcp_port:{}\r\n\r\n\
             # Sentinel\r\nsentinel_masters:1\r\nsentinel_tilt:0\r\n\
             master0:name={name},status={status},address={host}:{port},slaves=0,sentinels={count}\r\n",
            self.id(self.members.me()),
            self.port(self.members.me()).unwrap_or_default(),
        )
    }

    /// The channel and the message of an event. A member that is no sentinel comes and goes without one.
    pub(super) fn event(&self, event: Event) -> Option<(&'static str, String)> {
        let name = self.name;
        let channel = |is_up| if is_up { "-sdown" } else { "+sdown" };
        let at = |member| {
            let (host, port) = self.address(member);
            format!("{host} {port}")
        };
        Some(match event {
            Event::Leader { member, is_up } => {
                (channel(is_up), format!("master {name} {}", at(member)))
            }
            Event::Peer { member, is_up } => {
                let (port, host) = (self.port(member)?, self.address(member).0);
                let (id, master) = (self.id(member), at(self.watch.last_named()));
                (channel(is_up), format!("sentinel {id} {host} {port} @ {name} {master}"))
            }
            Event::Switch { from, to } => {
                ("+switch-master", format!("{name} {} {}", at(from), at(to)))
            }
        })
    }

    fn master(&self, reply: &mut ReplyWriter<'_>) {
        let member = self.watch.last_named();
        let (host, port) = self.address(member);
        let flags = if self.names_nobody() { "s_down,master,disconnected" } else { "master" };
        let fields = [
            ("name", self.name),
            ("ip", &host),
            ("port", &port.to_string()),
            ("runid", &self.id(member)),
            ("flags", flags),
            ("role-reported", "master"),
            ("config-epoch", &self.watch.outlook.term.to_string()),
            ("num-slaves", "0"),
            ("num-other-sentinels", &self.members.peers().count().to_string()),
            ("quorum", &self.members.quorum().to_string()),
        ];
        write_fields(&fields, reply);
    }

    fn sentinels(&self, reply: &mut ReplyWriter<'_>) {
        let with_port = |member| Some((member, self.port(member)?));
        let others: Vec<(NodeId, u16)> = self.members.peers().filter_map(with_port).collect();
        reply.array(others.len());
        for (member, port) in others {
            let (id, is_up) = (self.id(member), self.watch.outlook.in_reach.contains(member));
            let fields = [
                ("name", &*id),
                ("ip", &self.address(member).0),
                ("port", &port.to_string()),
                ("runid", &id),
                ("flags", if is_up { "sentinel" } else { "s_down,sentinel,disconnected" }),
            ];
            write_fields(&fields, reply);
        }
    }

    /// The sentinel port of a member. One without it is named when it leads, but is no sentinel.
    fn port(&self, member: NodeId) -> Option<u16> {
        self.directory.door(member, Mode::Sentinel, self.members).map(|door| door.port)
    }

    /// Host and port of a member. A former member has this node's.
    fn address(&self, member: NodeId) -> (String, u16) {
        let member = self.members.map().get(member).map_or_else(|| self.members.me(), |_| member);
        let contact = self.directory.contact(member, Mode::Sentinel, self.members);
        (contact.host(self.reached), contact.address.port())
    }

    fn id(&self, member: NodeId) -> String {
        public_id(self.members.cluster_id(), member)
    }
}

fn write_fields(fields: &[(&str, &str)], reply: &mut ReplyWriter<'_>) {
    reply.map(fields.len());
    for (name, value) in fields {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
}
