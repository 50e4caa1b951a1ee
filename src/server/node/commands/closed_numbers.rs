//! Answers a SELECT of the number 1 or 2 while those are [closed](crate::numbering).
//!
//! The refusal also closes the connection. Some clients ignore the error, and would go on in database 0.

use super::call::{Call, Outcome, Reply, Request, fail};
use crate::{client::sleep::Delayed, connections::Connection, numbering::Stored};
use data::{command::Selected, store::strong::StrongDb};

/// The error of a node with a new directory, which learns from its cluster whether the numbers are open.
const NOT_JOINED: &str =
    "NOREPLICAS this node has not joined its cluster yet; STATUS shows what it waits for";

/// Returns the database that a request asks for, if it is a SELECT of a closed number.
#[inline]
pub(super) fn selected_by(connection: &Connection, request: Request<'_>) -> Option<StrongDb> {
    if connection.strong.context.all_are_strong || request.called.name != "select" {
        return None;
    }
    Selected::closable(request.args.get(1)?)
}

/// Refuses the SELECT, or lets it wait up to the request timeout if the leader may be about to open the numbers.
#[cold]
pub(super) fn select<'a>(call: &mut Call<'_>, db: StrongDb, reply: Reply<'_, '_>) -> Outcome<'a> {
    let node = &*call.node;
    let is_unjoined = node.numbering.is_new() && !node.votes();
    let stays_closed = node.numbering.stored() == Some(Stored::SwitchedBack)
        || (node.has_keys_of_weaker_levels() && !is_unjoined);
    if stays_closed {
        call.close_after_reply();
        return fail(Selected::CLOSED, reply);
    }
    let until = call.now.mono + node.setup.timing.request;
    let refusal = if is_unjoined { NOT_JOINED } else { Selected::CLOSED };
    let caller = call.defer_alone();
    call.node.clients.sleeps.begin(until, caller, Delayed::Select { db, refusal });
    Ok(())
}
