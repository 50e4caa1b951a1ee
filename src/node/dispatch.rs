//! What each kind of frame from another member leads to.
//!
//! A link between members begins with a hello and its answer. After that the side that dialed sends
//! its stream, which is numbered and acknowledged, and its questions; the other side only answers.
//! The matches name every kind, so a new one does not compile before it has its place here.

use crate::{
    LinkId, Node,
    ctx::Ctx,
    links::Side,
    paxos::flush::FlushReport,
    peers::inbound::Hangup,
    quorum::Quorum,
    replica::Refused,
    wire::{
        self, Frame, answers, horizon, identities, membership, notices, opening, questions, stream,
    },
};
use base::{
    record::{Db, NodeId, Record},
    time::Now,
};

impl Node {
    /// Handles a frame of `size` bytes. An error closes the link.
    pub(crate) fn on_frame(
        &mut self,
        now: Now,
        (link, side): (LinkId, Side),
        frame: Frame<'_>,
        size: usize,
    ) -> Result<(), Hangup> {
        if self.peers.backup_guard.is_on() {
            self.admit_beside_backup(side, &frame)?;
        }
        match (side, frame) {
            (Side::Accepted { from: None, .. }, Frame::Hello(hello)) => {
                self.on_hello(now, link, &hello)?;
            }
            (Side::Accepted { from: None, .. }, Frame::Join { add, address }) => {
                self.on_join(now, link, add, address)?
            }
            (_, membership!()) => self.on_membership(now, side, frame)?,
            (_, identities!()) => self.on_identities(now, side, frame)?,
            (_, horizon!()) => self.on_horizon_frame(now, side, frame)?,
            (
                Side::Accepted { from: Some(from), begun: false },
                Frame::Begin { generation, pos },
            ) => self.on_begin(link, from, generation, pos)?,
            (Side::Accepted { from: Some(from), begun: true }, frame) => {
                self.note_usage(&frame);
                if let Some(pos) = frame.stream_pos() {
                    self.in_order(from, pos)?;
                    self.on_stream(now, from, frame)?;
                    self.advance(from, size);
                } else {
                    self.on_question(now, link, from, frame)?;
                }
            }
            (Side::Dialed { to, live: false }, Frame::Welcome(welcome)) => {
                self.on_welcome(now, link, to, &welcome)?;
            }
            (Side::Dialed { to, live: false }, Frame::Refuse { incarnation, reason }) => {
                self.on_refuse(now, link, to, incarnation, reason);
            }
            (Side::Dialed { to, live: true }, frame) => self.on_answer(now, link, to, frame)?,
            (Side::Accepted { .. } | Side::Dialed { .. }, _) => return Err(Hangup::Unexpected),
        }
        Ok(())
    }

    fn on_membership(&mut self, now: Now, side: Side, frame: Frame<'_>) -> Result<(), Hangup> {
        match (side, frame) {
            (_, Frame::Map { map }) => self.on_map(now, side, map),
            (Side::Accepted { begun: true, .. }, Frame::Suggest { map }) => {
                self.on_suggest(now, map)
            }
            (
                Side::Accepted { from: Some(from), .. },
                Frame::Propose { id, epoch, ballot, map },
            ) => self.on_propose(now, (from, id), (epoch, ballot), map),
            (Side::Dialed { to, live: true }, Frame::Accepted { id, ballot, map }) => {
                self.on_accepted(now, (to, id), ballot, map)
            }
            (Side::Dialed { to, live: true }, Frame::Report { epoch, shown, bytes, synced }) => {
                self.on_report(to, epoch, (shown, bytes), synced)
            }
            _ => Err(Hangup::Unexpected),
        }
    }

    fn on_identities(&mut self, now: Now, side: Side, frame: Frame<'_>) -> Result<(), Hangup> {
        match (side, frame) {
            (
                Side::Accepted { from: Some(from), .. } | Side::Dialed { to: from, .. },
                Frame::Cluster { identity },
            ) => self.on_cluster(now, from, identity),
            (Side::Dialed { to, live: false }, Frame::Duplicate { incarnation, address }) => {
                self.on_duplicate(now, to, incarnation, address);
                Ok(())
            }
            (Side::Accepted { begun: true, .. }, Frame::Address { member, address }) => {
                self.on_address(now, member, address)
            }
            _ => Err(Hangup::Unexpected),
        }
    }

    /// The next frame of a peer's stream.
    fn on_stream(&mut self, now: Now, from: NodeId, frame: Frame<'_>) -> Result<(), Hangup> {
        let (paxos, ctx) = &mut self.paxos(now);
        match frame {
            Frame::Record { record, .. } => self.on_record(now, from, record)?,
            Frame::AtomicBatch { led, records, .. } => {
                let records = wire::records(records)
                    .map(|record| strong_record(record.ok_or(Hangup::Unexpected)?));
                let records: Vec<Record<'_>> = records.collect::<Result<_, Hangup>>()?;
                paxos.on_atomic_batch(ctx, from, led, &records)?;
            }
            Frame::Fill { ballot, record, .. } => {
                paxos.accept_record(ctx, from, ballot, &strong_record(record)?);
            }
            Frame::Drop { version, key, .. } => paxos.on_drop(ctx, key, version),
            Frame::SlotClean { ballot, slot, digest, .. } => {
                paxos.on_slot_clean(ctx, slot, ballot, digest);
            }
            Frame::Survey { id, slots, digests, .. } => {
                paxos.on_survey(ctx, from, id, slots, digests)?;
            }
            Frame::Flush { db, version, .. } => self.on_flush(now, db, version)?,
            opening!()
            | questions!()
            | answers!()
            | membership!()
            | identities!()
            | horizon!()
            | notices!() => {
                return Err(Hangup::Unexpected);
            }
        }
        Ok(())
    }

    /// A question of a peer, or anything else that is not part of its stream, on the link that it
    /// dialed.
    fn on_question(
        &mut self,
        now: Now,
        link: LinkId,
        from: NodeId,
        frame: Frame<'_>,
    ) -> Result<(), Hangup> {
        let Self { paxos, quorum, replica, peers, rng, .. } = self;
        let ctx = &mut Ctx { now, replica, peers, rng };
        match frame {
            Frame::Ping { asked_ms } => self.on_ping(now, (link, from), asked_ms),
            Frame::Watermark(watermark) => self.on_watermark(now, from, &watermark)?,
            Frame::Compare { db, flushed, first, span, digests } => {
                self.on_flushed_at(now, db, flushed)?;
                self.on_compare(now, (link, from), db, (first, span), digests)?;
            }
            Frame::Offer { db, entries } => self.on_offer(link, from, db, entries)?,
            Frame::Copy { record } => self.on_copy(now, from, record)?,
            Frame::Locate { id, db, key } => self.on_locate(from, id, db, key),
            Frame::Formation { directory_ids } => self.on_formation(now, directory_ids),
            Frame::Waiting { why } => self.on_waiting(from, why)?,
            Frame::DisasterStart { nonce, directory_ids } => {
                self.on_disaster_start(now, from, nonce, directory_ids);
            }
            Frame::PreVote { id, slots } => paxos.on_pre_vote(ctx, from, id, paxos.set(slots)?),
            Frame::Prepare { id, ballot, slots } => {
                paxos.on_prepare(ctx, from, id, ballot, paxos.set(slots)?);
            }
            Frame::Pull { ballot, slot, cursor } => paxos.on_pull(ctx, from, ballot, slot, cursor),
            Frame::Fetch { ballot, slot, keys } => paxos.on_fetch(ctx, from, ballot, slot, keys)?,
            Frame::Confirm { id, entries } => paxos.on_confirm(ctx, from, id, entries)?,
            Frame::Lead { entries } => paxos.on_lead(ctx, from, entries)?,
            Frame::Transfer { ballot, slots } => paxos.on_transfer(ctx, ballot, paxos.set(slots)?),
            Frame::Forward { id, request } => paxos.on_forward(ctx, from, id, request)?,
            Frame::FlushSlots { id, slots } => paxos.flush_slots(from, id, &paxos.set(slots)?),
            Frame::Recover { nonce } => self.on_recover(now, from, nonce, false),
            Frame::Gather { nonce } => self.on_recover(now, from, nonce, true),
            Frame::Relay { id, db, op } => self.on_relay(now, (from, id), db, op)?,
            Frame::Query { id, db: Db::STRONG, keys } => paxos.on_query(ctx, from, id, keys)?,
            Frame::Query { id, db: Db::QUORUM, keys } => quorum.on_query(ctx, from, id, keys)?,
            Frame::QueryFull { id, db: Db::QUORUM, keys } => {
                quorum.on_query_full(ctx, from, id, keys)?;
            }
            Frame::Flushed { db: Db::QUORUM, version } => Quorum::on_flushed(ctx, version),
            Frame::Logged { last } => self.on_logged(from, last, |peer| peer.cursor.incarnation),
            Frame::Strong { is_last, part } => {
                self.on_strong(now, (from, false), (is_last, part))?
            }
            Frame::Stopping => self.on_stop_answered(from),
            Frame::Query { .. } | Frame::QueryFull { .. } | Frame::Flushed { .. } => {
                return Err(Hangup::Unexpected);
            }
            opening!() | stream!() | answers!() | membership!() | identities!() | horizon!() => {
                return Err(Hangup::Unexpected);
            }
        }
        Ok(())
    }

    /// An answer of a peer, on the link that this node dialed.
    fn on_answer(
        &mut self,
        now: Now,
        link: LinkId,
        from: NodeId,
        frame: Frame<'_>,
    ) -> Result<(), Hangup> {
        let Self { paxos, quorum, replica, peers, rng, .. } = self;
        let ctx = &mut Ctx { now, replica, peers, rng };
        match frame {
            Frame::Ack { generation, pos } => self.on_ack(from, generation, pos)?,
            Frame::Pong { asked_ms, wall_ms } => self.on_pong(now, from, asked_ms, wall_ms),
            Frame::Differ { db, flushed, bits } => {
                self.on_flushed_at(now, db, flushed)?;
                self.on_differ(now, (link, from), db, bits)?;
            }
            Frame::Want { bits, dead } => self.on_want(now, (link, from), bits, dead)?,
            Frame::Located { id, version, flags } => self.on_located(from, id, version, flags),
            Frame::Formed { directory_id, formed } => {
                self.on_formed(now, from, directory_id, formed);
            }
            Frame::DisasterStarting { nonce, directory_id, merged } => {
                paxos.on_disaster_starting(from, nonce, directory_id, merged);
            }
            Frame::Backing { id, slots } => paxos.on_pre_voted(ctx, from, id, paxos.set(slots)?),
            Frame::Promise(promise) => expected(paxos.on_promise(ctx, from, promise))?,
            Frame::Nack { ballot, promised, slot } => {
                paxos.on_nack(ctx, from, &[slot], (ballot, promised));
            }
            Frame::Versions { ballot, slot, next, entries, .. } => {
                expected(paxos.on_versions(ctx, from, (ballot, slot), next, entries))?;
            }
            Frame::Records { ballot, slot, records } => {
                expected(paxos.on_records(ctx, from, (ballot, slot), records))?;
            }
            Frame::Confirmed { id, bits } => paxos.on_confirmed(ctx, from, id, bits),
            Frame::Surveyed { id, same, copied } => {
                paxos.on_surveyed(ctx, from, id, &paxos.set(same)?, &paxos.set(copied)?);
            }
            Frame::Answer { id, answer } => self.on_answered(now, from, id, answer),
            Frame::SlotsFlushed { id, done, failed } => {
                let told = FlushReport { id, done: paxos.set(done)?, failed: paxos.set(failed)? };
                paxos.on_slots_flushed(ctx, from, &told);
            }
            Frame::State { nonce, first, ballots, digests } => {
                expected(paxos.on_state(ctx, from, (nonce, first), ballots, digests))?;
            }
            Frame::Users { trust, digest } => self.on_users(from, trust, digest)?,
            Frame::Known { member, incarnation } => self.on_known(now, member, incarnation),
            Frame::Answers { id, db: Db::STRONG, entries, .. } => {
                expected(paxos.on_answers(ctx, from, id, entries))?;
            }
            Frame::Answers { id, db: Db::QUORUM, watermark, entries } => {
                expected(quorum.on_answers(ctx, from, id, (watermark, entries)))?;
            }
            Frame::FullAnswers { id, db: Db::QUORUM, records } => {
                quorum.on_full_answers(ctx, from, id, records)?;
            }
            Frame::Flushed { db: Db::QUORUM, version } => Quorum::on_flushed(ctx, version),
            Frame::Logged { last } => self.on_logged(from, last, |peer| peer.peer_incarnation),
            Frame::Strong { is_last, part } => {
                self.on_strong(now, (from, true), (is_last, part))?
            }
            Frame::Stopping => paxos.on_stopping(ctx, from),
            Frame::Answers { .. } | Frame::FullAnswers { .. } | Frame::Flushed { .. } => {
                return Err(Hangup::Unexpected);
            }
            opening!() | stream!() | questions!() | membership!() | identities!() | horizon!() => {
                return Err(Hangup::Unexpected);
            }
        }
        Ok(())
    }

    fn on_known(&mut self, now: Now, member: NodeId, incarnation: u64) {
        let (paxos, ctx) = &mut self.paxos(now);
        paxos.learn_loss(ctx, member, incarnation);
        self.discard_outlived(now);
    }

    /// A member recovers, or merges all disks in a disaster recovery start.
    fn on_recover(&mut self, now: Now, from: NodeId, nonce: u64, merges: bool) {
        self.share_accepted(from);
        let (paxos, ctx) = &mut self.paxos(now);
        if merges {
            paxos.on_gather(ctx, from, nonce)
        } else {
            paxos.on_recover(ctx, from, nonce)
        }
        self.discard_outlived(now);
    }

    /// Members have lost what they acknowledged, so database 1 must not count it.
    fn discard_outlived(&mut self, now: Now) {
        for member in self.paxos.take_new_losses().iter(self.peers.ids) {
            let (quorum, mut ctx) = self.quorum(now);
            quorum.discard(&mut ctx, member);
            self.distrust_donor(member);
        }
    }
}

/// What a handler made of a frame: nothing if the frame is malformed or was not asked for.
fn expected(handled: Option<()>) -> Result<(), Hangup> {
    handled.ok_or(Hangup::Unexpected)
}

/// A record that must be of database 0.
fn strong_record(bytes: &[u8]) -> Result<Record<'_>, Hangup> {
    let record = Record::decode(bytes).map_err(Refused::Malformed)?;
    if record.db == Db::STRONG { Ok(record) } else { Err(Hangup::Unexpected) }
}
