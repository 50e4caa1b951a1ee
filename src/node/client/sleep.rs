//! DEBUG SLEEP and wrong passwords: delays the reply to one client. All others are served meanwhile.

use crate::{LinkId, Node, conn::Ticket};
use base::{
    proto::http::{Get, Refusal},
    time::{Instant, Now},
};
use data::acl::WRONG_PASSWORD;

type Sleep = (Instant, LinkId, Ticket, Delayed);

/// The reply.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) enum Delayed {
    Ok,
    /// To AUTH, or to a request for a page.
    WrongPassword(Option<Get>),
}

/// Delayed replies. Each connection has at most one.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Sleeps {
    open: Vec<Sleep>,
}

impl Sleeps {
    pub(crate) fn begin(
        &mut self,
        until: Instant,
        (link, ticket): (LinkId, Ticket),
        reply: Delayed,
    ) {
        self.open.push((until, link, ticket, reply));
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.open.iter().map(|(until, ..)| *until).min()
    }

    /// A connection is closed.
    pub(crate) fn forget(&mut self, link: LinkId) {
        self.open.retain(|(_, at, ..)| *at != link);
    }
}

impl Node {
    /// Sends the replies that are due; all if the node is stopping.
    pub(crate) fn run_sleeps(&mut self, now: Now) {
        let stops = self.stopping.draining.is_some();
        let over = |(until, ..): &Sleep| stops || *until <= now.mono;
        let over: Vec<_> = self.clients.sleeps.open.extract_if(.., |sleep| over(sleep)).collect();
        for (_, link, ticket, reply) in over {
            self.reply(link, ticket, |writer| match reply {
                Delayed::Ok => writer.ok(),
                Delayed::WrongPassword(None) => writer.error(WRONG_PASSWORD),
                Delayed::WrongPassword(Some(get)) => get.refuse(writer, Refusal::LOGIN),
            });
        }
    }
}
