//! Pauses tell people from client libraries. A client that sends lines and then pauses waits for its replies
//! like a person or a script, so it gets plain text ([`crate::conn::Connection::is_undecided`]).

use crate::{LinkId, Node, client::state::Client};
use base::time::{Instant, Millis, Now};

/// A pause after several lines. A tool that sends a file does not pause this long, and people don't notice.
const PAUSE: Millis = Millis(50);
/// A pause within a line.
const PAUSE_IN_LINE: Millis = Millis(500);
/// A pause after a first and only line, with which scripts begin. After a file of one line, redis-cli sends
/// its ECHO at once.
const PAUSE_AFTER_LINE: Millis = Millis(5);
/// How often a client is checked. It is the same for all, so the queue is in order of time.
const STEP: Millis = PAUSE_AFTER_LINE;

/// When to check an undecided client.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Look {
    link: LinkId,
    at: Instant,
    /// Silence counts only from here on: the client was not read before.
    read_since: Instant,
}

impl Node {
    /// Waits for a pause of a client that has sent its first line.
    pub(crate) fn expect_pause(&mut self, now: Now, link: LinkId) {
        if let Some(Client { connection, .. }) = self.clients.table.get(link)
            && connection.is_undecided()
        {
            let look = Look { link, at: now.mono + STEP, read_since: now.mono };
            self.clients.undecided.push_back(look);
        }
    }

    pub(crate) fn next_look(&self) -> Option<Instant> {
        self.clients.undecided.front().map(|look| look.at)
    }

    pub(crate) fn look_for_pauses(&mut self, now: Now) {
        let full = self.is_log_full() || self.is_loaded();
        while let Some(look) = self.clients.undecided.pop_front_if(|look| look.at <= now.mono) {
            let Some(Client { connection, client_info, .. }) =
                self.clients.table.get_mut(look.link)
            else {
                continue;
            };
            if !connection.is_undecided() {
                continue;
            }
            let pause = match connection.unparsed() {
                0 if connection.has_one_line() => PAUSE_AFTER_LINE,
                0 => PAUSE,
                _ => PAUSE_IN_LINE,
            };
            let unread = full || connection.is_paused();
            let read_since = if unread { now.mono } else { look.read_since };
            if read_since.max(client_info.heard) + pause > now.mono {
                let at = now.mono + STEP;
                self.clients.undecided.push_back(Look { at, read_since, ..look });
                continue;
            }
            let before = connection.buffered();
            connection.on_pause();
            self.clients.buffered = self.clients.buffered + connection.buffered() - before;
            self.clients.table.mark_dirty(look.link);
        }
    }
}
