//! Answers other members' queries about the quorum database, and handles their answers. An answer reveals only what is
//! durable on this node, and a replica that does not vote gives no answers.

use super::{Quorum, Requester, decide::INVALID_RECORD, tally::Report};
use crate::{PeerError, Refused, Replica, Route};
use base::{
    probe::{Hook, reached},
    record::{Db, NodeId, Record, Version},
    time::Now,
};
use data::store::PREFETCH_MAX;
use log::GroupCommit;
use net::wire::{self, Frame};

impl<T: Requester> Quorum<T> {
    /// Handles a peer's query, or its answer to one of this node.
    ///
    /// # Errors
    /// If the frame is malformed, or is not about the quorum database.
    pub fn handle_frame(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        from: NodeId,
        frame: Frame<'_>,
    ) -> Result<(), PeerError> {
        match frame {
            Frame::Query { id, db: Db::QUORUM, keys } => {
                self.on_query(replica, log, from, id, keys)
            }
            Frame::QueryFull { id, db: Db::QUORUM, keys } => {
                self.on_query_full(replica, log, from, id, keys)
            }
            Frame::Answers { id, db: Db::QUORUM, watermark, entries } => self
                .on_answers(now, replica, log, from, id, (watermark, entries))
                .ok_or(PeerError::Unexpected),
            Frame::FullAnswers { id, db: Db::QUORUM, records } => {
                self.on_full_answers(now, replica, log, from, id, records)
            }
            Frame::Flushed { db: Db::QUORUM, version } => {
                match replica.merge_flush(now, log, Db::QUORUM, version) {
                    Ok(()) => reached(Hook::FlushTaken),
                    Err(_) => {
                        tracing::warn!("flush ignored: its version is later than any clock shows")
                    }
                }
                Ok(())
            }
            _ => Err(PeerError::Unexpected),
        }
    }

    /// Answers a query with the versions of `keys`. A query without keys is for a flush, and is answered with this
    /// node's clock and its flush version.
    fn on_query(
        &self,
        replica: &mut Replica,
        log: &GroupCommit,
        from: NodeId,
        id: u64,
        keys: &[u8],
    ) -> Result<(), PeerError> {
        if !self.votes {
            return Ok(());
        }
        let (mut entries, mut wait) = (Vec::new(), None);
        let mut show = |shown: Report| wire::push_state(&mut entries, shown.version, shown.record);
        for key in replica.store.prefetching(Db::QUORUM, wire::keys(keys)) {
            let key = key.ok_or(PeerError::Unexpected)?;
            show(Report::of(replica, key));
            wait = wait.max(log.wait_for_key(Db::QUORUM, key));
        }
        if keys.is_empty() {
            show(Report::clock(replica, self.me));
            show(Report::flush(replica));
            wait = log.wait_for_all();
        }
        let watermark = replica.known_absent();
        replica.streams.send(
            from,
            Route::Response(wait),
            &Frame::Answers { id, db: Db::QUORUM, watermark, entries: &entries },
        );
        Ok(())
    }

    /// Answers a fetch with the full records of `keys`. The flush version is sent first, because a missing record may
    /// have been flushed.
    fn on_query_full(
        &self,
        replica: &mut Replica,
        log: &GroupCommit,
        from: NodeId,
        id: u64,
        keys: &[u8],
    ) -> Result<(), PeerError> {
        if !self.votes {
            return Ok(());
        }
        let (db, mut records) = (Db::QUORUM, Vec::new());
        for key in wire::keys(keys) {
            let record = replica.store.encoded(db, key.ok_or(PeerError::Unexpected)?);
            wire::push_record(&mut records, record.unwrap_or_default());
        }
        let version = replica.store.flushed(db);
        let route = Route::Response(log.wait_for_all());
        if version > Version::NONE {
            replica.streams.send(from, route, &Frame::Flushed { db, version });
        }
        replica.streams.send(from, route, &Frame::FullAnswers { id, db, records: &records });
        Ok(())
    }

    fn on_answers(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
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
        let flush =
            tasks.first().and_then(|first| self.tasks.get(*first)).filter(|task| task.is_flush());
        if let (Some(task), [number], [clock, flushed]) = (flush, &*tasks, &*shown) {
            let shown = if task.is_querying() { *clock } else { *flushed };
            let shown = Report { watermark: 0, ..shown };
            self.on_report(now, replica, log, from, *number, shown);
            self.try_flush(now, replica, log);
            return Some(());
        }
        for (numbers, shown) in tasks.chunks(PREFETCH_MAX).zip(shown.chunks(PREFETCH_MAX)) {
            let tasks = numbers.iter().filter_map(|number| self.tasks.get(*number));
            let keys = tasks.filter(|task| task.is_querying()).map(|task| (Db::QUORUM, task.key()));
            replica.store.prefetch(keys);
            for (number, shown) in numbers.iter().zip(shown) {
                self.on_report(now, replica, log, from, *number, *shown);
            }
        }
        self.try_flush(now, replica, log);
        Some(())
    }

    fn on_full_answers(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        from: NodeId,
        id: u64,
        records: &[u8],
    ) -> Result<(), PeerError> {
        let bytes = wire::records(records).next().flatten().ok_or(PeerError::Unexpected)?;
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
                return Err(PeerError::Unexpected);
            }
            let merge = if self.votes { Replica::merge } else { Replica::merge_fetched };
            if merge(replica, now, log, from, bytes).is_err_and(|why| why != Refused::Contests) {
                let next = self.finish(id, INVALID_RECORD);
                self.decide_from(now, replica, log, next);
                return Ok(());
            }
        }
        if Report::of(replica, &key).reaches(version) {
            self.decide_from(now, replica, log, Some(id));
        } else {
            self.restart(now, replica, log, id);
        }
        Ok(())
    }
}
