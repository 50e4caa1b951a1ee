//! FLUSHALL: the strong databases first, because they may refuse; then databases 1 and 2.

use crate::{LinkId, Node, client::fan_out::Join, conn::Ticket, reply_to::ReplyTo};
use base::{record::Db, time::Now};
use data::command::op::Answer;

impl Node {
    /// The strong databases are flushed for a FLUSHALL: flushes the others.
    pub(crate) fn flush_others(&mut self, now: Now, (link, ticket): (LinkId, Ticket)) {
        // Database 0 counts as a part, so that a failure of another part makes the reply INDOUBT.
        let fan_out = self.clients.fan_outs.begin(link, ticket, Join::AllOk, Db::COUNT);
        let part = |db: Db| ReplyTo::Part { fan_out, index: db.index() as u32 };
        self.deliver_answer(now, part(Db::STRONG), Answer::Ok);
        let (quorum, mut ctx) = self.quorum(now);
        quorum.flush(&mut ctx, part(Db::QUORUM));
        let version = self.replica.flush(now, Db::EVENTUAL);
        for peer in self.peers.iter_mut() {
            peer.outbox.push_flush(Db::EVENTUAL, version);
        }
        match self.replica.group_commit.wait_for_all() {
            Some(batch) => self.clients.fan_outs.answer_when_durable(
                batch,
                fan_out,
                Db::EVENTUAL.index() as u32,
            ),
            None => self.deliver_answer(now, part(Db::EVENTUAL), Answer::Ok),
        }
    }

    /// Answers the parts whose batch of the log is durable.
    pub(crate) fn pay_parts(&mut self, now: Now) {
        let group_commit = &self.replica.group_commit;
        for (fan_out, index) in
            self.clients.fan_outs.release_answers(|batch| group_commit.is_durable(batch))
        {
            self.deliver_answer(now, ReplyTo::Part { fan_out, index }, Answer::Ok);
        }
    }
}
