//! Clients that have not logged in: how many there may be, and for how long.
//!
//! Only where a login is needed. A client with a password sends it at once, so the oldest goes first.

use std::collections::VecDeque;

use crate::{
    LinkId,
    client::{connections::Connections, state::Client},
};
use base::time::{Instant, Millis, Now};
use data::acl::Login;

/// Enough for all clients of a large installation to connect at the same moment.
const STRANGERS_MAX: usize = 1000;
/// Enough for a person who types AUTH and a password.
const LOGIN_WITHIN: Millis = Millis(60_000);

/// Connections that had to log in when they were opened, the oldest first. Some have done so since.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Strangers {
    queue: VecDeque<Stranger>,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Stranger {
    until: Instant,
    link: LinkId,
    /// Links are used again, connections are not.
    connection: u64,
}

impl Stranger {
    /// Whether it still has not logged in.
    fn is_one(&self, table: &Connections) -> bool {
        table.get(self.link).is_some_and(|Client { connection, .. }| {
            connection.id() == self.connection && *connection.login() == Login::Nobody
        })
    }
}

impl Strangers {
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.queue.front().map(|first| first.until)
    }

    /// A connection was opened. If it must log in, it has a limited time for that.
    pub(crate) fn expect_login(&mut self, now: Now, link: LinkId, table: &mut Connections) {
        let Some(Client { connection, .. }) = table.get(link) else { return };
        if *connection.login() != Login::Nobody {
            return;
        }
        let (until, connection) = (now.mono + LOGIN_WITHIN, connection.id());
        self.queue.push_back(Stranger { until, link, connection });
        if self.queue.len() > STRANGERS_MAX {
            self.queue.retain(|stranger| stranger.is_one(table));
        }
        if self.queue.len() > STRANGERS_MAX
            && let Some(oldest) = self.queue.pop_front()
        {
            table.close(oldest.link);
        }
    }

    /// Gives all of them this much more time.
    pub(crate) fn postpone(&mut self, span: Millis) {
        self.queue.iter_mut().for_each(|stranger| stranger.until = stranger.until + span);
    }

    /// Closes clients that had time enough to log in.
    pub(crate) fn close_late(&mut self, now: Now, table: &mut Connections) {
        while let Some(first) = self.queue.pop_front_if(|first| first.until <= now.mono) {
            if first.is_one(table) {
                table.close(first.link);
            }
        }
    }
}
