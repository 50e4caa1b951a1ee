//! RECORDS and SNAPSHOT, by which a backup copies the strong databases.
//!
//! SNAPSHOT shows all of them at one moment. Its first call on a connection begins an image, and each call answers
//! with the next [part](super::stored) of that. RECORDS shows a page of one database as it is now, if
//! that has only strings.

use super::{
    engine::{Engine, Turn},
    session::{Attempt, Confirmation, Outcome},
    stored::ImageWriter,
};
use crate::{LinkId, replica::records};
use base::{
    buffer::OutBuf,
    proto::{Style, reply::ReplyWriter},
    record::Version,
};
use data::command::Command;
use raft::Round;

/// Bytes of an answer to SNAPSHOT.
const PART_SIZE: usize = 256 * 1024;
/// Each image can come to hold as much memory as all keys.
const IMAGES_MAX: usize = 4;
const ONE_OF_SEVERAL: &str =
    "ERR this node has only one of several shards, so its copy would lack keys";

impl Engine {
    /// Waits until this node has all that was acknowledged before the request, and then answers it.
    pub(super) fn export(&mut self, turn: &mut Turn<'_>, link: LinkId) {
        let (is_serving, leads) = (self.is_serving(), self.raft.leads());
        let has_copy = self.has_copy();
        let Some(session) = self.sessions.get_mut(link) else { return };
        if session.export.is_some() || (session.is_confirmed && has_copy) {
            self.answer_export(turn, link);
        } else if let Some(term) = leads.filter(|_| is_serving) {
            session.attempt = Attempt::Confirming(Confirmation {
                term,
                round: self.raft.confirm(),
                saw: Version::NONE,
            });
        } else if is_serving && has_copy {
            session.attempt = Attempt::Asked(self.raft.ask());
        }
    }

    fn answer_export(&mut self, turn: &mut Turn<'_>, link: LinkId) {
        self.propose(turn.tables);
        let has_room = self.sessions.exports() < IMAGES_MAX;
        let Some(session) = self.sessions.get_mut(link) else { return };
        let Some(batch) = session.batches.front() else { return };
        let (context, mut out) = (&batch.requests.context, OutBuf::new());
        let reply = &mut ReplyWriter::new(&mut out, context.style);
        session.attempt = Attempt::Over(Outcome::Answered);
        match Command::parse(batch.requests.args(batch.first)) {
            Err(error) => error.write(reply),
            Ok(_) if context.style == Style::Plain => reply.error(records::NO_TEXT),
            Ok(_) if turn.tables.sharded().is_some() => reply.error(ONE_OF_SEVERAL),
            Ok(Command::Records { at }) => {
                let show = |slot, page, visit: records::Visit<'_>| {
                    turn.tables.page(context.db, slot, page, visit)
                };
                records::write_page(Vec::new(), (turn.tables.slots(), at), show, reply);
                if let Some(term) = self.raft.leads() {
                    session.attempt = Attempt::Confirming(Confirmation {
                        term,
                        round: Round(0),
                        saw: turn.tables.version(),
                    });
                }
            }
            Ok(_) if session.export.is_none() && !has_room => {
                reply.error(format_args!(
                    "ERR {IMAGES_MAX} connections already run SNAPSHOT, the limit; try again later"
                ));
            }
            Ok(_) => {
                let image = session.export.get_or_insert_with(|| {
                    let version = self
                        .applied
                        .committed_version()
                        .max(self.applied.floor(self.applied.committed().term));
                    let image = self.applied.begin_image(&self.raft, turn.tables);
                    turn.tables.narrow_image(image, 0..turn.tables.slots());
                    ImageWriter::for_backup(version, image)
                });
                let mut part = Vec::new();
                image.write(turn.tables, PART_SIZE, &mut part);
                session.export.take_if(|image| image.is_done());
                reply.bulk(&part);
            }
        }
        session.replies.push(out.pending());
    }
}
