//! Dispatches each kind of frame from another member to its handler.
//!
//! A link between members starts with a hello and the response to it. After that, the side that dialed sends its
//! stream, which is numbered and acknowledged, and its requests. The other side only responds. The matches list every
//! kind of frame, so a new kind does not compile until it is handled here.

use crate::{
    LinkId, Node,
    ctx::{ctx, exchange},
    peers::{Peer, hangup::Hangup, inbound::prefetch},
    ports::directory::{ClientPort, Mode},
    quorum::Quorum,
    replica::{Refused, horizon::Round, is_possible, rounds::Rounds, watermark::Watermark},
    wire::{
        self, Frame, answers, horizon, identities, membership, notices, opening, questions, stream,
    },
};
use base::{
    members::{Map, MemberAddress, Votes},
    probe::{Hook, reached},
    record::{Db, NodeId},
    time::Now,
};
use cluster::{NotVoting, Report};
use data::store::strong::StrongDb;
use net::Side;
use strong::Notification;

impl Node {
    /// Parses and handles bytes received on a link to a peer, whichever side dialed it.
    pub(crate) fn read_frames(&mut self, now: Now, link: LinkId, bytes: &[u8]) {
        let Some(open) = self.links.readable(link) else { return };
        self.admin.stats.traffic.on_peer_received(bytes.len());
        let applied = self.peers.applied(open.side());
        let mut input = open.link.handle_bytes(now.mono, bytes);
        // Number of bytes at the end of the input whose keys are not prefetched yet.
        let mut cold = usize::MAX;
        loop {
            let Some(open) = self.links.readable(link) else { return };
            let unread = input.unread();
            if unread.len() <= cold {
                cold = unread.len() - prefetch(&self.replica.store, unread, open.frame_size_max());
            }
            let side = open.side();
            let outcome = match open.poll_frame(now.mono, &mut input) {
                Ok(Some((frame, size))) => self.on_frame(now, (link, side), frame, size),
                Ok(None) => break,
                Err(error) => Err(Hangup::Malformed(error)),
            };
            if let Err(reason) = outcome {
                return self.hang_up(now, link, reason);
            }
        }
        if !input.unread().is_empty() {
            reached(Hook::FrameHeld);
        }
        let Some(open) = self.links.peer_mut(link) else { return };
        open.link.keep(input);
        if let Some((from, _)) = self.peers.applied(open.side()).filter(|at| Some(*at) != applied) {
            self.peers.owe_ack(from, &self.replica.group_commit);
        }
        if let Some(from) = open.poll_delayed(now.mono, self.setup.timing.heartbeat) {
            self.with_strong(now, |strong, turn| strong.handle_receiving(turn, from));
        }
    }

    fn hang_up(&mut self, now: Now, link: LinkId, reason: Hangup) {
        let member = self.links.peer(link).map(|open| open.side().member());
        let who = member.flatten().map_or("a stranger", |id| self.members.name(id));
        tracing::warn!(from = who, "node connection closed: {reason}");
        if member == Some(None) { self.links.turn_away(link) } else { self.close(now, link) }
    }

    /// Handles a frame of `size` bytes. An error closes the link.
    fn on_frame(
        &mut self,
        now: Now,
        (link, side): (LinkId, Side),
        frame: Frame<'_>,
        size: usize,
    ) -> Result<(), Hangup> {
        if !self.cluster.admit(side, &frame) {
            return Err(Hangup::NotRestored);
        }
        match (side, frame) {
            (Side::Accepted { from: None, .. }, Frame::Hello(hello)) => {
                self.on_hello(now, link, hello)?;
            }
            (Side::Accepted { from: None, .. }, Frame::Shard { .. }) => {
                self.accept_origin(now, link, frame)
            }
            (Side::Accepted { from: None, .. }, Frame::Keepalive) => self.pass_to_driver(link),
            (Side::Accepted { from: None, .. }, Frame::Join { add, address }) => {
                let address = MemberAddress::decode(address).ok_or(Hangup::Unexpected)?;
                self.on_join(link, add, address);
            }
            (_, membership!()) => self.on_membership(now, side, frame)?,
            (_, identities!()) => self.on_identities(now, side, frame)?,
            (_, horizon!()) => self.on_horizon_frame(now, side, frame)?,
            (
                Side::Accepted { from: Some(from), begun: false },
                Frame::Begin { generation, pos },
            ) => exchange!(self, now).on_begin(link, from, generation, pos)?,
            (Side::Accepted { from: Some(from), begun: true }, frame) => {
                self.note_usage(&frame);
                if let Some(pos) = frame.stream_pos() {
                    self.peers.in_order(from, pos)?;
                    self.on_stream(now, from, frame)?;
                    self.peers.advance(from, size);
                } else {
                    self.on_question(now, link, from, frame)?;
                }
            }
            (Side::Dialed { to, live: false }, Frame::Welcome(welcome)) => {
                self.on_welcome(now, link, to, &welcome)?;
            }
            (Side::Dialed { to, live: false }, Frame::Refuse { incarnation, reason }) => {
                let reason = String::from_utf8_lossy(reason);
                let reason = reason.escape_debug();
                tracing::warn!(peer = %self.members.name(to), "a peer refused this node: {reason}");
                self.close(now, link);
                self.maybe_outlive(now, incarnation);
            }
            (Side::Dialed { to, live: true }, frame) => self.on_answer(now, link, to, frame)?,
            (Side::Accepted { .. } | Side::Dialed { .. }, _) => return Err(Hangup::Unexpected),
        }
        Ok(())
    }

    fn on_membership(&mut self, now: Now, side: Side, frame: Frame<'_>) -> Result<(), Hangup> {
        match (side, frame) {
            (_, Frame::Map { map }) => {
                let map = Map::decode(map).ok_or(Hangup::Unexpected)?;
                if self.cluster.is_foreign(&map) {
                    return Err(Hangup::Foreign);
                }
                if let Side::Accepted { from, .. } = side {
                    let peer = from.and_then(|from| self.peers.get_mut(from));
                    peer.ok_or(Hangup::Unexpected)?.stream.epoch = map.epoch;
                }
                self.adopt(now, map);
            }
            (Side::Dialed { to, live: true }, Frame::Report { epoch, shown, bytes }) => {
                self.cluster.handle_report(to, epoch, Report { is_synced: shown, bytes });
            }
            _ => return Err(Hangup::Unexpected),
        }
        Ok(())
    }

    fn on_identities(&mut self, now: Now, side: Side, frame: Frame<'_>) -> Result<(), Hangup> {
        match (side, frame) {
            (
                Side::Accepted { from: Some(_), .. } | Side::Dialed { .. },
                Frame::Cluster { identity },
            ) => self.with_cluster(now, |cluster, _, _| cluster.handle_identity(identity))?,
            // The peer has reached a different process at this member's address while this incarnation was running.
            (Side::Dialed { to, live: false }, Frame::Duplicate { incarnation, address }) => {
                if incarnation == self.replica.incarnation() {
                    let (peer, address) = (self.members.name(to), address.escape_ascii());
                    let evidence =
                        format!("{peer} reaches another process as this member, at {address}");
                    self.fence_clone(now, &evidence);
                }
            }
            (Side::Dialed { to, live: false }, Frame::AllStrong) => {
                self.peers.get_mut(to).ok_or(Hangup::Unexpected)?.all_are_strong = true;
            }
            (Side::Dialed { to, live: false }, Frame::Undecided) => {
                self.peers.get_mut(to).ok_or(Hangup::Unexpected)?.is_undecided = true;
            }
            (Side::Dialed { to, live: false }, Frame::Sentinel { incarnation, port, address }) => {
                let client_port = ClientPort::decode(port, address).ok_or(Hangup::Unexpected)?;
                self.directory.insert((to, incarnation), Mode::Sentinel, client_port);
            }
            (
                Side::Dialed { to, live: false },
                Frame::ClusterPort { incarnation, port, address },
            ) => {
                let client_port = ClientPort::decode(port, address).ok_or(Hangup::Unexpected)?;
                self.directory.insert((to, incarnation), Mode::Cluster, client_port);
            }
            (Side::Accepted { begun: true, .. }, Frame::Address { member, address }) => {
                let address = MemberAddress::decode(address).ok_or(Hangup::Unexpected)?;
                self.handle_address(now, member, &address);
            }
            _ => return Err(Hangup::Unexpected),
        }
        Ok(())
    }

    /// Handles a peer's frame about the horizon.
    fn on_horizon_frame(&mut self, now: Now, side: Side, frame: Frame<'_>) -> Result<(), Hangup> {
        let (from, is_answer) = match side {
            Side::Accepted { from: Some(from), begun: true } => (from, false),
            Side::Dialed { to, .. } => (to, true),
            Side::Accepted { .. } => return Err(Hangup::Unexpected),
        };
        let (rounds, ctx, parts) = &mut self.rounds(now);
        match (frame, is_answer) {
            (
                Frame::Horizon { hlc, .. } | Frame::Round { hlc, .. } | Frame::Prepared { hlc },
                _,
            ) if !is_possible(hlc) => {
                return Err(Hangup::Refused(Refused::Ahead));
            }
            (Frame::Horizon { behind, hlc, watermark, incarnations }, _) => {
                let incarnations: Option<_> = wire::incarnations(incarnations).collect();
                let incarnations = incarnations.ok_or(Hangup::Unexpected)?;
                ctx.replica.horizon.on_common(Watermark { hlc: watermark, incarnations });
                if let Some(peer) = ctx.peers.get_mut(from).filter(|_| is_answer) {
                    peer.stream.horizon.on_received(hlc, behind);
                }
                if parts.on_horizon(ctx, from, hlc) {
                    self.on_fallen_behind(now);
                }
                let (_, ctx, parts) = &mut self.rounds(now);
                parts.maybe_resume_quorum(ctx);
            }
            (Frame::Round { hlc, members, ready }, false) => {
                let round = Round { hlc, coordinator: from, members: Votes::of_bits(members) };
                rounds.on_round(ctx, parts, round, ready);
            }
            (Frame::Prepared { hlc }, false) => rounds.on_prepared(ctx, from, hlc),
            (Frame::RoundOver { hlc }, true) => Rounds::on_round_over(ctx, parts, from, hlc),
            (Frame::ShowAll, false) => {
                ctx.peers
                    .get_mut(from)
                    .into_iter()
                    .for_each(|peer| peer.stream.restart_repair(now));
            }
            _ => return Err(Hangup::Unexpected),
        }
        Ok(())
    }

    /// See [`strong::Engine::handle_frame`].
    fn on_strong(
        &mut self,
        now: Now,
        from: (NodeId, bool),
        part: (bool, &[u8]),
    ) -> Result<(), Hangup> {
        self.note_links();
        let heard = self.with_strong(now, |strong, turn| strong.handle_frame(turn, from, part));
        match heard.map_err(Hangup::Strong)? {
            Notification::Busy(span) => {
                self.be_patient(now.mono + span, Votes::from_iter([from.0]))
            }
            Notification::Limit(limit, policy) => {
                if self.capacity.lowest.on_heard(
                    now.mono,
                    (limit, policy),
                    &self.admin.observer.settings,
                ) {
                    self.capacity.eviction.due_at = Some(now.mono);
                }
            }
            Notification::Nothing => {}
            Notification::Used(keys) => self.capacity.usage.on_reported(&self.replica.store, &keys),
        }
        Ok(())
    }

    /// Whether this node merges the old (pre-Raft) table that a peer starts to send. The tables of members that may
    /// have lost data count only in a disaster recovery start.
    fn takes_old_table(&self, of: &Peer) -> bool {
        !self.strong.import().is_done()
            && (self.cluster.is_waiting() || (self.strong.imports() && of.votes))
    }

    /// Applies the next frame of a peer's stream.
    fn on_stream(&mut self, now: Now, from: NodeId, frame: Frame<'_>) -> Result<(), Hangup> {
        let taken = match frame {
            Frame::Record { record, .. } => self.replica.merge(now, from, record),
            Frame::Flush { db: Db::STRONG, .. } => return Err(Refused::Strong.into()),
            Frame::Flush { db, version, .. } => {
                reached(Hook::FlushTaken);
                self.replica.merge_flush(now, db, version)
            }
            opening!()
            | questions!()
            | answers!()
            | membership!()
            | identities!()
            | horizon!()
            | notices!() => {
                return Err(Hangup::Unexpected);
            }
        };
        match taken {
            Ok(()) => {}
            Err(Refused::Contests) => self.peers.end_inbound_session(from),
            Err(_) => self.admin.stats.ahead += 1,
        }
        Ok(taken?)
    }

    /// Handles a request, or any other frame outside the stream, on a link that the peer dialed.
    fn on_question(
        &mut self,
        now: Now,
        link: LinkId,
        from: NodeId,
        frame: Frame<'_>,
    ) -> Result<(), Hangup> {
        let (quorum, ctx) = (&mut self.quorum, &mut ctx!(self, now));
        match frame {
            Frame::Ping { asked_ms } => self.on_ping(now, link, from, asked_ms),
            Frame::Watermark(watermark) => {
                let takes = self.peers.get(from).is_some_and(|peer| self.takes_old_table(peer));
                self.removal.on_watermark(&mut exchange!(self, now), from, &watermark, takes)?;
            }
            Frame::Compare { db, flushed, first, span, digests } => {
                exchange!(self, now).on_flushed_at(db, flushed)?;
                self.on_compare(now, (link, from), db, (first, span), digests)?;
            }
            Frame::Offer { db, entries } => {
                exchange!(self, now).on_offer(link, from, db, entries)?
            }
            Frame::Copy { record } => self.on_copy(now, from, record)?,
            Frame::Locate { id, db, number, key } => {
                let strong = StrongDb::new(number).ok_or(Hangup::Unexpected)?;
                self.on_locate(from, id, (db, strong), key);
            }
            Frame::ListClients { id } => self.on_list_clients(now, from, id),
            Frame::Formation { directory_ids } => {
                if self.with_cluster(now, |cluster, batch, _| {
                    cluster.handle_bootstrapped(directory_ids, batch)
                }) {
                    self.on_left_out(now);
                }
            }
            Frame::Waiting { why } => {
                self.cluster.handle_waiting(from, NotVoting::decode(why).ok_or(Hangup::Unexpected)?)
            }
            Frame::DisasterStart { nonce, directory_ids } => {
                self.with_cluster(now, |cluster, _, rng| {
                    cluster.handle_disaster_start(from, nonce, directory_ids, rng)
                });
            }
            Frame::Recover { nonce } => self.on_recover(now, from, nonce),
            Frame::Relay { id, key } => exchange!(self, now).on_relay(from, id, key),
            Frame::Query { id, db: Db::QUORUM, keys } => quorum.on_query(ctx, from, id, keys)?,
            Frame::QueryFull { id, db: Db::QUORUM, keys } => {
                quorum.on_query_full(ctx, from, id, keys)?;
            }
            Frame::Flushed { db: Db::QUORUM, version } => Quorum::on_flushed(ctx, version),
            Frame::Logged { last } => {
                ctx.peers.on_logged(from, last, |peer| peer.stream.cursor.incarnation)
            }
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

    /// Handles a peer's announcement that it has lost data and is recovering.
    fn on_recover(&mut self, now: Now, from: NodeId, nonce: u64) {
        let incarnation = self.peers.get(from).map_or(0, |peer| peer.stream.cursor.incarnation);
        self.with_cluster(now, |cluster, _, _| cluster.handle_recover(from, incarnation, nonce));
    }

    /// Handles a peer's response to a repair request. `bits` marks the digests that differ.
    fn on_differ(
        &mut self,
        now: Now,
        link: LinkId,
        from: NodeId,
        db: Db,
        bits: &[u8],
    ) -> Result<(), Hangup> {
        if exchange!(self, now).on_differ(link, from, db, bits)? {
            let (_, ctx, parts) = &mut self.rounds(now);
            parts.on_cleaned_by(ctx, from);
        }
        self.links.mark_dirty(link);
        Ok(())
    }

    /// Handles a peer's response, on the link that this node dialed.
    fn on_answer(
        &mut self,
        now: Now,
        link: LinkId,
        from: NodeId,
        frame: Frame<'_>,
    ) -> Result<(), Hangup> {
        let (quorum, ctx) = (&mut self.quorum, &mut ctx!(self, now));
        match frame {
            Frame::Ack { generation, pos } => {
                if ctx.peers.on_ack(from, (ctx.replica.incarnation(), generation), pos)? {
                    quorum.on_ack(from, pos);
                }
            }
            Frame::Pong { asked_ms, wall_ms } => self.on_pong(now, from, asked_ms, wall_ms),
            Frame::Differ { db, flushed, bits } => {
                exchange!(self, now).on_flushed_at(db, flushed)?;
                self.on_differ(now, link, from, db, bits)?;
            }
            Frame::Want { bits, dead } => {
                let dead = exchange!(self, now).on_want(link, from, bits, dead)?;
                self.removal.drop_dead(&mut ctx!(self, now), from, &dead);
            }
            Frame::Health { condition, unreached } => self.on_health(from, condition, unreached)?,
            Frame::Clients { id, lines } => self.clients.named.on_answer(from, id, lines),
            Frame::Located { id, version, flags } => self.on_located(from, id, version, flags),
            Frame::Formed { directory_id, formed } => {
                if self.with_cluster(now, |cluster, _, _| {
                    cluster.handle_vote_claim(from, directory_id, formed)
                }) {
                    self.quorum.on_live(&mut ctx!(self, now), from, false);
                }
            }
            Frame::DisasterStarting { nonce, directory_id, merged } => {
                self.cluster.handle_disaster_progress(from, nonce, directory_id, merged);
            }
            Frame::Answer { id, answer } => self.on_answered(now, from, id, answer),
            Frame::Recorded { nonce } => self.cluster.handle_recorded(from, nonce),
            Frame::Users { trust, digest } => self.on_users(from, trust, digest)?,
            Frame::Known { member, incarnation } => {
                self.with_cluster(now, |cluster, _, _| {
                    cluster.handle_known_loss(member, incarnation)
                });
            }
            Frame::Answers { id, db: Db::QUORUM, watermark, entries } => {
                let handled = quorum.on_answers(ctx, from, id, (watermark, entries));
                handled.ok_or(Hangup::Unexpected)?;
            }
            Frame::FullAnswers { id, db: Db::QUORUM, records } => {
                quorum.on_full_answers(ctx, from, id, records)?;
            }
            Frame::Flushed { db: Db::QUORUM, version } => Quorum::on_flushed(ctx, version),
            Frame::Logged { last } => {
                ctx.peers.on_logged(from, last, |peer| peer.stream.peer_incarnation)
            }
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

    /// Handles a repair request that asks which of the peer's digests differ from this node's. `slots` is the first
    /// slot and the number of slots per digest.
    fn on_compare(
        &mut self,
        now: Now,
        (link, from): (LinkId, NodeId),
        db: Db,
        slots: (u32, u32),
        digests: &[u8],
    ) -> Result<(), Hangup> {
        let bits = exchange!(self, now).differing(from, db, slots, digests)?;
        let answer = Frame::Differ { db, flushed: self.replica.store.flushed(db), bits: &bits };
        // The last request of a repair pass has no digests, and only asks whether everything before it was received.
        if digests.is_empty() {
            self.capacity.eviction.current.add(from);
            self.on_full_pass(from);
            let ctx = &mut ctx!(self, now);
            self.removal.on_pass_ended(ctx, from);
            ctx.answer_when_durable(from, ctx.replica.group_commit.wait_for_all(), &answer);
        } else {
            self.links.send(link, &answer);
        }
        Ok(())
    }

    /// Merges a record that a repair pass sent because this node lacks it.
    fn on_copy(&mut self, now: Now, from: NodeId, record: &[u8]) -> Result<(), Refused> {
        reached(Hook::CopyTaken);
        let (rounds, ctx, parts) = &mut self.rounds(now);
        if ctx.on_old_record(from, record) {
            return Ok(());
        }
        parts.removal.give_way(&mut ctx.narrow(), from, record);
        match ctx.replica.merge(now, from, record) {
            Err(Refused::Contests) => rounds.contest(ctx, parts, record),
            merged => merged,
        }
    }
}
