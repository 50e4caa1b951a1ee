//! The reply to an FT.DROPINDEX with DD that fails after its first slice, whose deletions can't be undone any more.

use super::{access::Tx, replies::Replies, requests::Requests};
use crate::command::search::deletes_documents;
use base::{
    probe::{Mutant, planted},
    proto::reply::{ReplyWriter, error_code},
};

const INTERRUPTED: &str = "INDOUBT some documents may have been deleted before this error:";

/// Turns an error into `INDOUBT`, if the request that has just run again after blocking is such a drop. A request that
/// blocks is a batch of its own.
#[cold]
pub(super) fn mark_in_doubt(requests: &Requests, tx: &mut Tx<'_>, replies: &mut Replies) {
    let (style, reply) = (requests.context.style, replies.bytes(0, replies.len()));
    if !deletes_documents(requests.called(0), requests.args(0))
        || error_code(reply, style).is_none()
        || planted(Mutant::HidesPartialDrop)
    {
        return;
    }
    let cause = String::from_utf8_lossy(reply).into_owned();
    let cause = cause.trim_start_matches('-').trim_end().trim_end_matches("; nothing written");
    replies.clear();
    ReplyWriter::new(&mut replies.bytes, style).error(format_args!("{INTERRUPTED} {cause}"));
    replies.end(None);
    // A follower that repeated the request would not know that it has blocked.
    tx.outcome.is_unrepeatable = true;
}
