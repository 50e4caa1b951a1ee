//! The database numbers 1 and 2 in a cluster where they once selected the levels quorum and eventual.
//!
//! Such a cluster keeps them *closed* while it has keys at those levels. A node that has been upgraded then refuses
//! SELECT and the requests after it, and one that has not still selects a level. So a tool asks before it uses them.

use std::io;

use tool::Failure;

use crate::{BUSY_TIMEOUT, ConnectOptions, Connection, Info, Target};

/// The request whose reply [`Info::has_closed_numbers`] needs.
pub const QUESTION: [&str; 2] = ["INFO", "strong"];

/// Returns whether the numbers are closed at `node`, to which `connection` leads. A cluster that is about to open them
/// by itself gets the time to do that.
pub fn are_closed(
    connection: &mut Connection,
    node: &Target,
    options: &ConnectOptions,
) -> io::Result<bool> {
    let mut ask = || connection.call(&QUESTION).map(|reply| Info::of(&reply).has_closed_numbers());
    if !ask()? {
        return Ok(false);
    }
    // SELECT waits for the decision. It gets a connection of its own, because a refusal makes that useless.
    let _ = Connection::connect(node, options, BUSY_TIMEOUT)
        .and_then(|mut other| other.call(&["SELECT", "1"]));
    ask()
}

/// Returns the failure of a tool that was told to use database 1 or 2 where they are closed.
pub fn refusal(node: &Target) -> Failure {
    Failure::Refused(format!(
        "databases 1 and 2 are closed at {node}, because these numbers have selected the levels quorum and eventual \
         there. Choose another database, or see `quorate status` for how to open them"
    ))
}
