//! Answers other members' queries about database 1, and handles their answers. An answer reveals only what is durable
//! on this node, and a replica that does not vote gives no answers.

use crate::{
    ctx::Ctx,
    peers::hangup::Hangup,
    quorum::{Quorum, decide::INVALID_RECORD, tally::Report, task::Task},
    replica::{Refused, Replica},
    wire::{self, Frame},
};
use base::{
    probe::{Hook, reached},
    record::{Db, NodeId, Record, Version},
};
use data::store::PREFETCH_MAX;

impl Quorum {
    /// Answers a query with the versions of `keys`. A query without keys is for a flush, and is answered with this
    /// node's clock and its flush version.
    pub(crate) fn on_query(
        &self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        id: u64,
        keys: &[u8],
    ) -> Result<(), Hangup> {
        if !self.votes {
            return Ok(());
        }
        let (mut entries, mut wait) = (Vec::new(), None);
        let mut show = |shown: Report| wire::push_state(&mut entries, shown.version, shown.record);
        for key in ctx.replica.store.prefetching(Db::QUORUM, wire::keys(keys)) {
            let key = key.ok_or(Hangup::Unexpected)?;
            show(Report::of(ctx.replica, key));
            wait = wait.max(ctx.replica.group_commit.wait_for_key(Db::QUORUM, key));
        }
        if keys.is_empty() {
            show(Report::clock(ctx.replica, self.me));
            show(Report::flush(ctx.replica));
            wait = ctx.replica.group_commit.wait_for_all();
        }
        let watermark = ctx.replica.known_absent();
        ctx.answer_when_durable(
            from,
            wait,
            &Frame::Answers { id, db: Db::QUORUM, watermark, entries: &entries },
        );
        Ok(())
    }

    /// Answers a fetch with the full records of `keys`. The flush version is sent first, because a missing record may
    /// have been flushed.
    pub(crate) fn on_query_full(
        &self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        id: u64,
        keys: &[u8],
    ) -> Result<(), Hangup> {
        if !self.votes {
            return Ok(());
        }
        let (db, mut records) = (Db::QUORUM, Vec::new());
        for key in wire::keys(keys) {
            let record = ctx.replica.store.encoded(db, key.ok_or(Hangup::Unexpected)?);
            wire::push_record(&mut records, record.unwrap_or_default());
        }
        let version = ctx.replica.store.flushed(db);
        let wait = ctx.replica.group_commit.wait_for_all();
        if let Some(peer) = ctx.peers.get_mut(from) {
            if version > Version::NONE {
                peer.answer_when_durable(wait, &Frame::Flushed { db, version });
            }
            peer.answer_when_durable(wait, &Frame::FullAnswers { id, db, records: &records });
        }
        Ok(())
    }

    pub(crate) fn on_answers(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        id: u64,
        (watermark, entries): (u64, &[u8]),
    ) -> Option<()> {
        let shown = wire::states(entries).map(|entry| {
            let (version, record) = entry?;
            Some(Report { version, record, watermark })
        });
        let shown: Vec<Report> = shown.collect::<Option<_>>()?;
        let Some(tasks) = self.questions.on_answer(from, id) else { return Some(()) };
        let flush = tasks
            .first()
            .and_then(|first| self.tasks.get(*first))
            .filter(|task| Task::is_flush(task));
        if let (Some(task), [number], [clock, flushed]) = (flush, &*tasks, &*shown) {
            let shown = if task.is_querying() { *clock } else { *flushed };
            let shown = Report { watermark: 0, ..shown };
            self.on_report(ctx, from, *number, shown);
            self.try_flush(ctx);
            return Some(());
        }
        for (numbers, shown) in tasks.chunks(PREFETCH_MAX).zip(shown.chunks(PREFETCH_MAX)) {
            let tasks = numbers.iter().filter_map(|number| self.tasks.get(*number));
            let keys = tasks.filter(|task| task.is_querying()).map(|task| (Db::QUORUM, task.key()));
            ctx.replica.store.prefetch(keys, |_| {});
            for (number, shown) in numbers.iter().zip(shown) {
                self.on_report(ctx, from, *number, *shown);
            }
        }
        self.try_flush(ctx);
        Some(())
    }

    pub(crate) fn on_full_answers(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        id: u64,
        records: &[u8],
    ) -> Result<(), Hangup> {
        let bytes = wire::records(records).next().flatten().ok_or(Hangup::Unexpected)?;
        let Some(task) = self.tasks.get_mut(id) else { return Ok(()) };
        let key = task.key().to_vec();
        let Some(querying) = task.querying() else { return Ok(()) };
        let Some((_, version)) = querying.fetching.filter(|(node, _)| *node == from) else {
            return Ok(());
        };
        querying.fetching = None;
        if !bytes.is_empty() {
            let record = Record::decode(bytes).map_err(Refused::Malformed)?;
            if record.db != Db::QUORUM || record.key != key {
                return Err(Hangup::Unexpected);
            }
            let merge = if self.votes { Replica::merge } else { Replica::merge_fetched };
            if merge(ctx.replica, ctx.now, from, bytes).is_err_and(|why| why != Refused::Contests) {
                let next = self.finish(id, INVALID_RECORD);
                self.decide_from(ctx, next);
                return Ok(());
            }
        }
        if Report::of(ctx.replica, &key).reaches(version) {
            self.decide_from(ctx, Some(id));
        } else {
            self.restart(ctx, id);
        }
        Ok(())
    }

    pub(crate) fn on_flushed(ctx: &mut Ctx<'_>, version: Version) {
        if ctx.replica.merge_flush(ctx.now, Db::QUORUM, version).is_err() {
            tracing::warn!("flush ignored: its version is later than any clock shows");
        } else {
            reached(Hook::FlushTaken);
        }
    }
}
