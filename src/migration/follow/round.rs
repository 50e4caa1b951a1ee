//! The running streams of one round, with two threads for each primary.
//!
//! A stream that loses its primary waits alone for the next one. The others go on meanwhile, because their primaries
//! keep only a small backlog for a replica that has left.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::Ordering::Relaxed,
        mpsc::{self, Receiver, Sender},
    },
    thread::Scope,
    time::{Duration, Instant},
};

use client::Nodes;
use tool::output::duration;

use super::{
    halt::Halt,
    link::Link,
    position::Position,
    report::{Gauges, Report},
    selection::{Routes, Selection},
    source::Primary,
    status::ShardStatus,
    stream::Stream,
    writer::Writer,
};

pub(super) struct Round<'scope, 'env> {
    scope: &'scope Scope<'scope, 'env>,
    nodes: &'env Nodes,
    selection: &'env Selection,
    report: &'env Report,
    /// One for each primary, sorted by slot.
    streams: Vec<Followed>,
    /// Each stream sends its index and its halt when it ends.
    halts: Sender<(usize, Halt)>,
    halted: Receiver<(usize, Halt)>,
}

struct Followed {
    primary: Primary,
    gauges: Arc<Gauges>,
    /// The offset that was committed when the stream started.
    start: u64,
    /// Since when, and why, the stream has had no primary.
    lost: Option<(Instant, String)>,
}

impl<'scope, 'env> Round<'scope, 'env> {
    /// Prepares a stream for each primary. The caller must start all of them.
    pub(super) fn new(
        scope: &'scope Scope<'scope, 'env>,
        nodes: &'env Nodes,
        selection: &'env Selection,
        report: &'env Report,
        primaries: &[Primary],
    ) -> Self {
        let (halts, halted) = mpsc::channel();
        let followed = |primary: &Primary| {
            let gauges = Arc::new(Gauges::new(primaries.len(), None));
            Followed { primary: primary.clone(), gauges, start: 0, lost: None }
        };
        let streams = primaries.iter().map(followed).collect();
        Self { scope, nodes, selection, report, streams, halts, halted }
    }

    /// Starts the stream with this index. `copy` is the number of the copy, if a snapshot comes first.
    pub(super) fn start(
        &mut self,
        index: usize,
        link: Link,
        mut position: Position,
        shards: &[ShardStatus],
        copy: Option<u64>,
    ) {
        let (nodes, selection, report) = (self.nodes, self.selection, self.report);
        position.databases = selection.chosen_databases();
        let start = copy.is_none().then_some(position.offset);
        let gauges = Arc::new(Gauges::new(self.streams.len(), start));
        let stream = &mut self.streams[index];
        (stream.gauges, stream.start, stream.lost) =
            (Arc::clone(&gauges), start.unwrap_or(0), None);
        let (name, routes) = (stream.primary.stream(), Routes::new(&stream.primary.slots, shards));
        let writers = shards.iter().map(|shard| Writer::new(nodes, shard, &name)).collect();
        report.set_streams(self.streams.iter().map(|stream| Arc::clone(&stream.gauges)).collect());

        let (shared, halts) = (Arc::clone(&gauges), self.halts.clone());
        self.scope.spawn(move || link.receive(&shared.spool, &shared.committed));
        self.scope.spawn(move || {
            let (routes, gauges) = (&routes, &*gauges);
            let stream = Stream { selection, report, routes, gauges, writers, position };
            // After a panic, the other threads must not go on as if all were well.
            let halt = catch_unwind(AssertUnwindSafe(|| stream.run(copy)));
            let halt = halt.unwrap_or_else(|_| Halt::failed("internal error".to_owned()));
            // Nobody listens once the round has stopped.
            let _ = halts.send((index, halt));
        });
    }

    /// Lets the streams run for about `time`. Fails with a halt that concerns all of them.
    pub(super) fn wait(&mut self, time: Duration) -> Result<(), Halt> {
        while let Ok((index, halt)) = self.halted.recv_timeout(time) {
            let is_last = self.lost().count() + 1 == self.streams.len();
            let stream = &mut self.streams[index];
            match halt {
                Halt::Lost(why) if !is_last && !stream.gauges.is_copying.load(Relaxed) => {
                    self.report.warn(format_args!("{why}; trying again"));
                    stream.lost = Some((Instant::now(), why));
                }
                halt => return Err(halt),
            }
        }
        Ok(())
    }

    /// Fails if a stream has had no primary for too long.
    pub(super) fn check_patience(&self) -> Result<(), Halt> {
        for (since, why) in self.streams.iter().filter_map(|stream| stream.lost.as_ref()) {
            if since.elapsed() >= self.nodes.patience {
                let time = duration(since.elapsed());
                return Err(Halt::failed(format!("gave up after {time}: {why}")));
            }
        }
        Ok(())
    }

    /// Returns the index and the primary of each stream that has stopped.
    pub(super) fn lost(&self) -> impl Iterator<Item = (usize, Primary)> {
        let lost = self.streams.iter().enumerate().filter(|(_, stream)| stream.lost.is_some());
        lost.map(|(index, stream)| (index, stream.primary.clone()))
    }

    /// Stops each stream whose slots have got another primary. Fails if the slots are divided differently.
    pub(super) fn on_primaries(&mut self, primaries: Vec<Primary>) -> Result<(), Halt> {
        let slots = self.streams.iter().map(|stream| &stream.primary.slots);
        if !slots.eq(primaries.iter().map(|primary| &primary.slots)) {
            let source = &self.report.source;
            return Err(Halt::Lost(format!("the primaries of {source} have changed")));
        }
        for (stream, primary) in self.streams.iter_mut().zip(primaries) {
            if stream.primary != primary {
                let (old, new) = (&stream.primary.address, &primary.address);
                stream.gauges.spool.end(&format!("{new} has replaced {old} as the primary"));
                stream.primary = primary;
            }
        }
        Ok(())
    }

    /// Stops all streams because of `halt`. Returns whether any has committed something.
    pub(super) fn stop(self, halt: &Halt) -> bool {
        // What has arrived is still applied if the streams may continue, because the backlog may no longer have it.
        let is_copying = self.streams.iter().any(|stream| stream.gauges.is_copying.load(Relaxed));
        for Followed { gauges, .. } in &self.streams {
            gauges.spool.end("stopped");
            if is_copying || !matches!(halt, Halt::Lost(_) | Halt::Unstable(_)) {
                gauges.spool.discard();
            }
        }
        self.streams.iter().any(|stream| stream.gauges.committed.load(Relaxed) > stream.start)
    }
}
