//! MONITOR: shows every request before it is carried out. A monitor that does not read fast enough is closed, so that
//! its output can't grow without limit.

use crate::{LinkId, Node, client::state::Client};
use base::{
    proto::{Args, Style},
    time::Now,
};
use data::command::Spec;

/// Unread bytes at which a monitor is closed: some seconds of a busy node.
const UNREAD_MAX: usize = 1 << 20;
/// Words of a request that are shown, and bytes of each.
const WORDS_MAX: usize = 64;
const WORD_SIZE_MAX: usize = 1024;
/// Monitors at a time. Each makes every request slower.
pub(crate) const MONITORS_MAX: usize = 16;

#[derive(Clone, Debug, Default)]
pub(crate) struct Feed {
    monitors: Vec<(LinkId, Style)>,
    /// The lines of this turn.
    lines: Vec<u8>,
}

impl Feed {
    pub(crate) const fn is_on(&self) -> bool {
        !self.monitors.is_empty()
    }

    /// Returns whether there is room for another monitor.
    pub(crate) fn add(&mut self, link: LinkId, style: Style) -> bool {
        let known = self.is_monitor(link);
        let room = known || self.monitors.len() < MONITORS_MAX;
        if room && !known {
            self.monitors.push((link, style));
        }
        room
    }

    pub(crate) fn is_monitor(&self, link: LinkId) -> bool {
        self.monitors.iter().any(|(monitor, _)| *monitor == link)
    }

    pub(crate) fn forget(&mut self, link: LinkId) {
        self.monitors.retain(|(monitor, _)| *monitor != link);
    }

    /// Adds a request that is about to be carried out.
    pub(crate) fn note(
        &mut self,
        now: Now,
        (db, address): (u8, &str),
        called: &'static Spec,
        args: Args<'_>,
    ) {
        if called.is_of(b"admin") {
            return;
        }
        let (seconds, micros) = (now.wall_ms / 1000, now.wall_ms % 1000 * 1000);
        let head = format!("+{seconds}.{micros:06} [{} {address}]", db);
        self.lines.extend(head.as_bytes());
        let secret = called.secret_from(args);
        for (index, word) in args.iter().take(WORDS_MAX).enumerate() {
            self.lines.extend(b" \"");
            let word = if index >= secret { b"(redacted)" } else { word };
            quote(word.get(..WORD_SIZE_MAX).unwrap_or(word), &mut self.lines);
            self.lines.push(b'"');
            if word.len() > WORD_SIZE_MAX {
                let more = format!("... ({} more bytes)", word.len() - WORD_SIZE_MAX);
                self.lines.extend(more.as_bytes());
            }
        }
        if args.len() > WORDS_MAX {
            let more = format!(" ... ({} more arguments)", args.len() - WORDS_MAX);
            self.lines.extend(more.as_bytes());
        }
        self.lines.extend(b"\r\n");
    }
}

/// Escapes like Redis.
fn quote(word: &[u8], out: &mut Vec<u8>) {
    for byte in word {
        match byte {
            b'"' | b'\\' => out.extend([b'\\', *byte]),
            b'\n' => out.extend(b"\\n"),
            b'\r' => out.extend(b"\\r"),
            b'\t' => out.extend(b"\\t"),
            b' '..=b'~' => out.push(*byte),
            _ => out.extend(format!("\\x{byte:02x}").as_bytes()),
        }
    }
}

impl Node {
    /// Sends the lines of this turn to all monitors.
    pub(crate) fn feed_monitors(&mut self) {
        if self.admin.observer.feed.lines.is_empty() {
            return;
        }
        let lines = std::mem::take(&mut self.admin.observer.feed.lines);
        let mut slow = Vec::new();
        for (link, style) in &self.admin.observer.feed.monitors {
            let Some(Client { connection, .. }) = self.clients.table.get_mut(*link) else {
                continue;
            };
            let before = connection.buffered();
            if *style == Style::Plain {
                let plain = lines.split_inclusive(|byte| *byte == b'\n');
                let plain = plain.flat_map(|line| [line.get(1..line.len() - 2), Some(b"\n")]);
                connection.push_message(&plain.flatten().collect::<Vec<_>>().concat());
            } else {
                connection.push_message(&lines);
            }
            self.clients.buffered = self.clients.buffered + connection.buffered() - before;
            self.clients.table.mark_dirty(*link);
            let Some(Client { connection, .. }) = self.clients.table.get(*link) else { continue };
            if connection.unwritten() > UNREAD_MAX {
                slow.push(*link);
            }
        }
        for link in slow {
            tracing::warn!(link = link.0, "MONITOR client closed: it reads too slowly");
            self.admin.stats.stalled += 1;
            self.close_client(link);
        }
    }
}
