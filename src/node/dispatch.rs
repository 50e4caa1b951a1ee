//! What each kind of frame from another member leads to.
//!
//! A link between members begins with a hello and its answer. After that the side that dialed sends
//! its stream, which is numbered and acknowledged, and its questions; the other side only answers.
//! The matches name every kind, so a new one does not compile before it has its place here.

use crate::{
    LinkId, Node,
    ctx::Ctx,
    links::Side,
    peers::{Report, inbound::Hangup},
    quorum::Quorum,
    voting::Voting,
    wire::{Frame, answers, horizon, identities, membership, notices, opening, questions, stream},
};
use base::{
    record::{Db, NodeId},
    time::Now,
};
use data::store::strong::StrongDb;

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
                self.on_join(link, add, address)?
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
            (Side::Dialed { to, live: true }, Frame::Report { epoch, shown, bytes }) => {
                self.on_report(to, epoch, Report { shown, bytes });
                Ok(())
            }
            _ => Err(Hangup::Unexpected),
        }
    }

    fn on_identities(&mut self, now: Now, side: Side, frame: Frame<'_>) -> Result<(), Hangup> {
        match (side, frame) {
            (
                Side::Accepted { from: Some(_), .. } | Side::Dialed { .. },
                Frame::Cluster { identity },
            ) => self.on_cluster(identity),
            (Side::Dialed { to, live: false }, Frame::Duplicate { incarnation, address }) => {
                self.on_duplicate(now, to, incarnation, address);
                Ok(())
            }
            (Side::Dialed { to, live: false }, Frame::AllStrong) => {
                self.peers.get_mut(to).ok_or(Hangup::Unexpected)?.all_are_strong = true;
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
        match frame {
            Frame::Record { record, .. } => self.on_record(now, from, record)?,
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
        let Self { voting: Voting { recovery, .. }, quorum, replica, peers, rng, .. } = self;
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
            Frame::Locate { id, db, number, key } => self.on_locate(
                from,
                id,
                (db, StrongDb::new(number).ok_or(Hangup::Unexpected)?),
                key,
            ),
            Frame::Formation { directory_ids } => self.on_formation(now, directory_ids),
            Frame::Waiting { why } => self.on_waiting(from, why)?,
            Frame::DisasterStart { nonce, directory_ids } => {
                self.on_disaster_start(now, from, nonce, directory_ids);
            }
            Frame::Recover { nonce } => {
                recovery.on_recover(ctx, from, nonce);
                self.discard_outlived(now);
            }
            Frame::Relay { id, key } => self.on_relay(from, id, key),
            Frame::Query { id, db: Db::QUORUM, keys } => quorum.on_query(ctx, from, id, keys)?,
            Frame::QueryFull { id, db: Db::QUORUM, keys } => {
                quorum.on_query_full(ctx, from, id, keys)?;
            }
            Frame::Flushed { db: Db::QUORUM, version } => Quorum::on_flushed(ctx, version),
            Frame::Logged { last } => self.on_logged(from, last, |peer| peer.cursor.incarnation),
            Frame::Strong { is_last, part } => {
                self.on_strong(now, (from, false), (is_last, part))?
            }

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
        let Self { voting: Voting { recovery, .. }, quorum, replica, peers, rng, .. } = self;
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
                recovery.on_disaster_starting(from, nonce, directory_id, merged);
            }
            Frame::Answer { id, answer } => self.on_answered(now, from, id, answer),
            Frame::Recorded { nonce } => recovery.on_recorded(from, nonce),
            Frame::Users { trust, digest } => self.on_users(from, trust, digest)?,
            Frame::Known { member, incarnation } => self.on_known(now, member, incarnation),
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
        let (recovery, ctx) = &mut self.recovery(now);
        recovery.learn_loss(ctx, member, incarnation);
        self.discard_outlived(now);
    }

    /// Members have lost what they acknowledged, so database 1 must not count it.
    fn discard_outlived(&mut self, now: Now) {
        for member in self.voting.recovery.take_new_losses().iter(self.peers.ids) {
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
