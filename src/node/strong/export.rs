//! The commands RECORDS and SNAPSHOT, which a backup uses to copy the strong databases.
//!
//! SNAPSHOT returns all strong databases as of one moment. Its first call on a connection starts a snapshot, and each
//! call returns the next [part](super::stored) of it. RECORDS returns a page of one database in its current state,
//! provided that it contains only strings.
//!
//! In a cluster with several shards, SNAPSHOT requires a slot range, so that the client knows that it gets only some of
//! the keys. The first reply is then the shard layout at the time of the snapshot, which tells for which of those slots
//! the snapshot is valid.

use super::{
    applied::Applied,
    engine::{Engine, Turn},
    pieces::Slices,
    session::{Attempt, Confirmation, Outcome},
    stored::ImageWriter,
};
use crate::{LinkId, replica::records};
use base::{
    buffer::OutBuf,
    proto::{Style, reply::ReplyWriter},
    record::Version,
    shards::{Layout, Slots},
};
use data::{
    command::{records_cursor, snapshot_slots},
    store::strong::Tables,
};

/// A request for a part of a backup.
#[derive(Clone, Copy, Debug)]
enum Export {
    /// RECORDS, with its cursor.
    Records { at: [u64; 3] },
    /// SNAPSHOT, with its first and last slot, or `None` for all.
    Snapshot { slots: Option<[u16; 2]> },
}
use raft::{Raft, Round};
use std::sync::Arc;

/// Target size of a reply to SNAPSHOT, in bytes.
const PART_SIZE: usize = 256 * 1024;
/// Maximum number of concurrent SNAPSHOT exports. Each can grow to hold as much memory as all keys.
const IMAGES_MAX: usize = 4;
const ONE_OF_SEVERAL: &str = "ERR this node has only one of several shards, so its copy would lack keys; \
    use quorate backup of this release";

impl Engine {
    /// Answers RECORDS or SNAPSHOT once this node has all writes that were acknowledged before the request.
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
        let (is_sharded, all) = (turn.tables.sharded().is_some(), turn.tables.slots());
        let whole_value_max = self.limits.whole_value_max;
        let Some(session) = self.sessions.get_mut(link) else { return };
        let Some(batch) = session.batches.front() else { return };
        let (context, mut out) = (&batch.requests.context, OutBuf::new());
        let reply = &mut ReplyWriter::new(&mut out, context.style);
        session.attempt = Attempt::Over(Outcome::Answered);
        let args = batch.requests.args(batch.first);
        let export = match batch.requests.called(batch.first).name {
            "records" => records_cursor(args).map(|at| Export::Records { at }),
            _ => snapshot_slots(args).map(|slots| Export::Snapshot { slots }),
        };
        match export {
            Err(error) => error.write(reply),
            Ok(_) if context.style == Style::Plain => reply.error(records::NO_TEXT),
            Ok(Export::Records { .. }) if is_sharded => reply.error(ONE_OF_SEVERAL),
            Ok(Export::Snapshot { slots: None }) if is_sharded && session.export.is_none() => {
                reply.error(ONE_OF_SEVERAL);
            }
            Ok(Export::Snapshot { slots: Some([_, last]) }) if u32::from(last) >= all => {
                reply.error(format_args!("ERR the last slot is {}", all - 1));
            }
            Ok(Export::Records { at }) => {
                let show = |slot, page, visit: records::Visit<'_>| {
                    turn.tables.page(context.db, slot, page, visit)
                };
                records::write_page(Vec::new(), (all, at), show, reply);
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
            Ok(Export::Snapshot { slots: Some([first, last]) }) if session.export.is_none() => {
                let slots = first.into()..u32::from(last) + 1;
                let (image, layout) =
                    begin((&mut self.applied, &self.raft), turn.tables, (slots, whole_value_max));
                session.export = Some(image);
                reply.bulk(&layout.map_or_else(Vec::new, |layout| without_users(&layout).encode()));
            }
            Ok(_) => {
                let whole = || {
                    begin((&mut self.applied, &self.raft), turn.tables, (0..all, whole_value_max)).0
                };
                let image = session.export.get_or_insert_with(whole);
                let mut part = Vec::new();
                image.write(turn.tables, PART_SIZE, &mut part);
                session.export.take_if(|image| image.is_done());
                reply.bulk(&part);
            }
        }
        session.replies.push(out.pending());
    }
}

/// Returns the layout without its users. A client that may read all keys is not necessarily allowed to see password
/// hashes.
fn without_users(layout: &Layout) -> Layout {
    let mut shown = layout.clone();
    shown.plan.roster = Arc::default();
    shown
}

/// Starts a snapshot of the committed keys in `slots`. Returns its writer and the shard layout at that moment.
fn begin(
    (applied, raft): (&mut Applied, &Raft),
    tables: &mut Tables,
    (slots, whole_value_max): (Slots, usize),
) -> (ImageWriter, Option<Arc<Layout>>) {
    let version = applied.committed_version().max(applied.floor(applied.committed().term));
    let (image, layout) = applied.begin_image_of(slots, raft, tables);
    (ImageWriter::for_backup(version, Slices::new(image, whole_value_max, tables)), layout)
}
