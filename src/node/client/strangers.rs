//! Clients that have not logged in: how many there may be, and for how long.
//!
//! Only where a login is needed. A client with a password sends it at once, so the oldest goes first.

use std::collections::VecDeque;

use crate::{LinkId, Node, client::state::Client, links::Table};
use base::time::{Instant, Millis, Now};
use data::acl::Login;

/// Enough for all clients of a large installation to connect at the same moment.
const STRANGERS_MAX: usize = 1000;
/// Connections to the port for HTTP, each of which lasts for one request.
const FOR_PAGES_MAX: usize = 32;
/// Enough for a person who types AUTH and a password.
const LOGIN_WITHIN: Millis = Millis(60_000);

/// Connections that had to log in when they were opened, the oldest first. Some have done so since.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Strangers {
    queue: VecDeque<Stranger>,
    /// Those at the port for HTTP. They don't count as clients, or they could keep clients out.
    pub(crate) for_pages: VecDeque<LinkId>,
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
    fn is_one(&self, table: &Table<Client>) -> bool {
        table.get(self.link).is_some_and(|Client { connection, .. }| {
            connection.id() == self.connection && *connection.login() == Login::Nobody
        })
    }
}

impl Strangers {
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.queue.front().map(|first| first.until)
    }
}

impl Node {
    /// A connection was opened. If it must log in, it has a limited time for that.
    pub(crate) fn expect_login(&mut self, now: Now, link: LinkId) {
        let Some(Client { connection, .. }) = self.clients.table.get(link) else { return };
        if *connection.login() != Login::Nobody {
            return;
        }
        let (until, connection) = (now.mono + LOGIN_WITHIN, connection.id());
        let (strangers, links) = (&mut self.clients.strangers, &self.clients.table);
        strangers.queue.push_back(Stranger { until, link, connection });
        if strangers.queue.len() > STRANGERS_MAX {
            strangers.queue.retain(|stranger| stranger.is_one(links));
        }
        if strangers.queue.len() > STRANGERS_MAX
            && let Some(oldest) = strangers.queue.pop_front()
        {
            self.close_client(oldest.link);
        }
    }

    pub(crate) fn expect_http(&mut self, link: LinkId) {
        self.clients.strangers.for_pages.push_back(link);
        if self.clients.strangers.for_pages.len() > FOR_PAGES_MAX {
            self.close_client(self.clients.strangers.for_pages[0]);
        }
    }

    /// Closes clients that had time enough to log in.
    pub(crate) fn close_strangers(&mut self, now: Now) {
        while let Some(first) = self.clients.strangers.queue.front().copied()
            && first.until <= now.mono
        {
            self.clients.strangers.queue.pop_front();
            if first.is_one(&self.clients.table) {
                self.close_client(first.link);
            }
        }
    }
}
