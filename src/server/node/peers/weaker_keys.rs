//! Asks the other members whether they have keys in the weaker databases.
//!
//! An RDB file has only the strong databases, so a dump is refused if there are such keys. This node may not have
//! received them yet: a write to them is acknowledged without it. A member of protocol 21 can't be asked.

use super::Peers;
use crate::wire::Frame;
use base::protocol::Protocol;
use cluster::Cluster;

/// The version that has introduced [`Frame::AskWeakerKeys`].
const SINCE: Protocol = Protocol(22);

/// What the connected members have answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answers {
    /// The last question that all of them have answered, or 0 if they are no majority.
    pub(crate) up_to: u64,
    pub(crate) has_keys: bool,
}

/// Sends the question `id` to the connected members that have not got it, and returns the answers so far.
pub(crate) fn inquire(peers: &mut Peers, cluster: &Cluster, id: u64) -> Answers {
    let mut answers = Answers { up_to: if peers.have_quorum() { id } else { 0 }, has_keys: false };
    for peer in peers.iter_mut().filter(|peer| peer.links.is_live()) {
        if cluster.protocol_of(peer.id).min(Some(cluster.own_protocol())) < Some(SINCE) {
            continue;
        }
        if std::mem::replace(&mut peer.inquiry.asked, id) < id {
            peer.ask(&Frame::AskWeakerKeys { id });
        }
        answers.up_to = answers.up_to.min(peer.inquiry.answered);
        answers.has_keys |= peer.inquiry.has_keys;
    }
    answers
}
