//! Closes the clients that pass a limit on unread output: `client-output-buffer-limit` for one client, and
//! `max-memory-clients` for all together. The log says which client that was.

use super::{Connections, counting, unread::Output};
use crate::{
    LinkId,
    admin::{Admin, stats::Stats},
    client::state::Client,
    conn::Connection,
};
use base::{limits::OutputLimit, time::Instant};

impl Connections {
    /// The numbers 1 and 2 name other databases from now on. Closes the connections that are in one of the two.
    pub(crate) fn renumber(&mut self, all_are_strong: bool) {
        let mut affected = Vec::new();
        self.change_all(|link, client| {
            affected.extend(client.connection.set_all_strong(all_are_strong).then_some(link));
        });
        affected.into_iter().for_each(|link| self.close(link));
    }

    /// Sends the lines of MONITOR.
    #[inline]
    pub(crate) fn feed_monitors(&mut self, Admin { observer, stats }: &mut Admin) {
        observer.feed.take_lines(|link, lines| {
            self.write(link, |client| client.connection.push_message(lines));
            stats.stalled += u64::from(self.close_above_limit(link, Output::Monitor));
        });
    }

    /// A change that sends what the client has not asked for. A client that has left too much unread is closed
    /// instead, so a single message may be larger than the limit.
    #[inline]
    pub(in crate::client) fn push(&mut self, link: LinkId, push: impl FnOnce(&mut Connection)) {
        self.close_above_limit(link, Output::Messages);
        let Some(client) = self.table.get_mut(link) else { return };
        counting(&mut self.buffered, client, |client| push(&mut client.connection));
        self.table.mark_dirty(link);
        if self.buffered > self.limits.buffers_total {
            self.free_buffers();
        }
    }

    /// The requests of a client wait, perhaps because it does not read its replies.
    pub(super) fn limit_replies(&mut self, link: LinkId) {
        if self.limits.unread_replies != OutputLimit::NONE
            && self.get(link).is_some_and(|client| !client.connection.is_subscribed())
        {
            self.close_above_limit(link, Output::Replies);
        }
    }

    /// Closes the clients that have been above a soft limit for too long, and counts those closed in this turn.
    #[inline]
    pub(super) fn apply_soft_limits(&mut self, now: Instant, stats: &mut Stats) {
        if self.unread.has_any_above_soft_limit() {
            let connection_of = |link| self.table.get(link).map(|client| &client.connection);
            for (link, output) in self.unread.take_overdue(now, &self.limits, connection_of) {
                self.close_with_warning(link, output.warning());
            }
        }
        self.unread.count(stats);
    }

    /// While the buffers of all clients together are over their limit, closes the client with the largest ones.
    pub(super) fn free_buffers(&mut self) {
        while self.buffered > self.limits.buffers_total {
            let sizes = self.iter().map(|(link, client)| (client.connection.buffered(), link));
            let Some((_, link)) = sizes.max() else { return };
            self.unread.on_evicted();
            self.close_with_warning(
                link,
                "client closed: the buffers of all clients are full (max-memory-clients), and it holds most of them",
            );
        }
    }

    /// The warning names the client by the fields of CLIENT LIST.
    #[cold]
    pub(super) fn close_with_warning(&mut self, link: LinkId, warning: &str) {
        let Some(Client { connection, client_info, .. }) = self.get(link) else { return };
        tracing::warn!(
            id = connection.id(),
            addr = %client_info.addresses.from,
            name = %connection.name().escape_ascii(),
            user = %connection.login().name().escape_ascii(),
            lib = %connection.library()[0].escape_ascii(),
            bytes = connection.buffered(),
            "{warning}"
        );
        self.close(link);
    }

    /// Returns whether the client was above the hard limit.
    #[inline]
    fn close_above_limit(&mut self, link: LinkId, output: Output) -> bool {
        let Some(Client { connection, .. }) = self.table.get(link) else { return false };
        let is_above = self.unread.check(link, connection, output, &self.limits);
        if is_above {
            self.close_with_warning(link, output.warning());
        }
        is_above
    }
}
