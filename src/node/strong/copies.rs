//! Snapshots for followers that need entries which the leader has dropped from memory.
//!
//! The leader sends a snapshot of its tables. The follower drops its own keys before it loads the snapshot, so it never
//! holds two copies. It keeps its files, and votes based on its old log, until a checkpoint of the new keys is durable.

use super::{
    message::Message,
    post::Post,
    stored::{Head, ImageReader, ImageWriter},
};
use base::{
    record::NodeId,
    time::{Instant, Millis},
};
use data::store::strong::Tables;
use raft::{Index, Raft};

/// Maximum bytes of a snapshot that are sent but not yet acknowledged by the follower.
const WINDOW: u64 = 4 * 1024 * 1024;
/// Maximum number of snapshot parts sent to one follower per turn.
const PARTS_PER_TURN: usize = 4;
/// Delay before retrying when a follower has declined a snapshot. The follower may be writing a checkpoint.
const RETRY: Millis = Millis(200);

/// Whether this node's tables match its log.
#[derive(Clone, Debug, Default, Hash)]
pub(super) enum Content {
    #[default]
    Whole,
    /// The tables are damaged, or a snapshot transfer was interrupted.
    Missing,
    /// A snapshot is being loaded. `from` is the leader and the snapshot's number, and `size` the bytes received so
    /// far.
    Loading { from: (NodeId, u64), size: u64, reader: ImageReader },
    /// The tables hold a complete snapshot that is not on disk yet.
    Loaded(Head),
}

impl Content {
    pub(super) const fn is_whole(&self) -> bool {
        matches!(self, Self::Whole)
    }
}

/// The snapshot transfers that a leader has in progress.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Copies {
    all: Vec<Copy>,
    last_number: u64,
}

#[derive(Clone, Debug, Hash)]
struct Copy {
    to: NodeId,
    number: u64,
    index: Index,
    writer: ImageWriter,
    /// Bytes sent to the follower. `received` is how many of them it has acknowledged.
    sent: u64,
    received: u64,
    /// When this transfer ends. Set once the follower has declined it.
    ends_at: Option<Instant>,
}

impl Copy {
    const fn can_send(&self) -> bool {
        !self.writer.is_done() && self.ends_at.is_none() && self.sent < self.received + WINDOW
    }
}

impl Copies {
    pub(super) fn begin(
        &mut self,
        to: NodeId,
        index: Index,
        writer: ImageWriter,
        tables: &mut Tables,
    ) {
        self.all
            .extract_if(.., |copy| copy.to == to)
            .for_each(|mut copy| copy.writer.abandon(tables));
        self.last_number += 1;
        self.all.push(Copy {
            to,
            number: self.last_number,
            index,
            writer,
            sent: 0,
            received: 0,
            ends_at: None,
        });
    }

    pub(super) fn on_copied(&mut self, from: NodeId, number: u64, size: u64) {
        self.of(from, number).into_iter().for_each(|copy| copy.received = size.min(copy.sent));
    }

    pub(super) fn on_declined(&mut self, now: Instant, from: NodeId, number: u64) {
        self.of(from, number)
            .into_iter()
            .for_each(|copy| copy.ends_at = copy.ends_at.or(Some(now + RETRY)));
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.all
            .iter()
            .filter_map(|copy| if copy.can_send() { Some(Instant::ZERO) } else { copy.ends_at })
            .min()
    }

    /// Ends the transfers that Raft has stopped asking for, and sends the next parts of the others, `size` bytes each.
    pub(super) fn run(
        &mut self,
        now: Instant,
        raft: &mut Raft,
        tables: &mut Tables,
        (post, size): (&mut Post, usize),
    ) {
        self.all.retain_mut(|copy| {
            if copy.ends_at.is_some_and(|at| at <= now)
                && raft.snapshot_for(copy.to) == Some(copy.index)
            {
                raft.resend(copy.to);
            }
            let goes_on = raft.snapshot_for(copy.to) == Some(copy.index);
            if !goes_on {
                copy.writer.abandon(tables);
            }
            for _ in 0..PARTS_PER_TURN {
                if goes_on && copy.can_send() {
                    post.send_with(
                        copy.to,
                        &Message::Copy { term: raft.term(), number: copy.number, part: &[] },
                        |out| {
                            let before = out.len();
                            copy.writer.write(tables, size, out);
                            copy.sent += (out.len() - before) as u64;
                        },
                    );
                }
            }
            goes_on
        });
    }

    fn of(&mut self, to: NodeId, number: u64) -> Option<&mut Copy> {
        self.all.iter_mut().find(|copy| (copy.to, copy.number) == (to, number))
    }
}
