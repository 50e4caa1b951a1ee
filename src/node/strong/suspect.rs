//! The error for requests that may have stopped their leader (L14).

use base::{
    buffer::OutBuf,
    proto::{Style, reply::ReplyWriter},
};
use data::tx::Replies;

const SUSPECT: &str = "ERR the leader stopped while it was running this request, so the request was not sent to the \
    next leader; nothing written";

/// Returns the error replies to `count` requests that are not retried, because they may be what stopped their leader.
pub(crate) fn suspect_replies(count: usize, style: Style) -> Replies {
    let (mut replies, mut error) = (Replies::default(), OutBuf::new());
    ReplyWriter::new(&mut error, style).error(SUSPECT);
    (0..count).for_each(|_| replies.push(error.pending()));
    replies
}
