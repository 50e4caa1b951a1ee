//! Executes the requests for the two weaker databases, `quorum` and `eventual`, which work without a Raft leader.
//!
//! Every member of the cluster has a copy of these databases, called its *replica*. The eventual database reads and
//! writes the replica of this node alone, and tells the other members in the background. The quorum database consults a
//! majority of the members for each read and write.
//!
//! The dispatcher calls [`execute`] for a data command from a client that has selected one of these databases. A
//! command such as SET runs the same function as in the strong (Raft) databases. Here that function performs
//! [operations](data::command::op), each of which reads, sets or deletes one key. There are two cases:
//!
//! - If the operations need no other node, the function runs once, on this node's replica. The reply waits only until
//!   this node's log is durable.
//! - Otherwise a first run only collects the operations, and the node sends them to a majority of the members, or to
//!   the *shard* (another cluster) that owns their keys. When the answers have arrived, a second run writes the reply
//!   from them. A command on one key usually needs no second run, because the answer to its operation is its reply.
//!
//! A transaction in these databases is not atomic. Its operations run in order, and its reply waits for all of them.
//!
//! | module | job |
//! |---|---|
//! | [`operations`] | decides where the operations of a request run, and starts them |
//! | [`work`] | runs the command functions of a request, and counts them for the statistics |
//! | [`records`] | performs, collects or answers the operations of a command function |
//! | [`keyspace`] | the commands that are about a whole database or replica, such as SCAN and FLUSHDB |

use super::{
    access,
    call::{Call, Request, fail},
};
use base::proto::{Stored, reply::ReplyWriter};
use clients::connections::Done;
use work::Work;

pub(super) use keyspace::{check_served_here, is_about_replica};
pub(crate) use operations::finish;

mod keyspace;
mod operations;
mod records;
mod work;

/// Executes a request, or starts it if its reply needs other nodes. `call` gives access to the node and to the client.
///
/// Returns false if the request can't start yet. The connection is then paused, and offers the same request again
/// later.
pub(super) fn execute(call: &mut Call<'_>, request: Request<'_>) -> bool {
    let Request { called, args, .. } = request;
    let connection = call.connection();
    // The requests of a pipeline run side by side here, so some may be refused while others write.
    connection.replies.pipeline.on_possible_write();
    // Commands about a whole database, such as SCAN, have their functions in `keyspace`. Others get `None` here.
    let keyspace_function = keyspace::function(called);

    // The functions of `keyspace` look directly at this node's replica, and so do reads after READONLY. Such a request
    // waits until the client's earlier requests are answered, because the replica may not show their effects yet.
    let reads_replica =
        keyspace_function.is_some() || (connection.is_readonly() && !called.may_write);
    if reads_replica && connection.has_open() {
        connection.pause_until_answered();
        return false;
    }

    // `admit` checks the user's permissions and the room for writes. If it refuses the request, it also writes the
    // error reply.
    if access::admit(call, request) {
        call.answer(request, |call, reply| {
            // A node that does not know the cluster's users yet answers only the commands that set up a connection.
            if let Some(refusal) = access::refusal(call) {
                return fail(refusal, reply);
            }
            let done = match keyspace_function {
                // In the quorum database, commands such as SCAN are refused while the node reaches no majority.
                Some(function) => match keyspace::lack_of_majority(call, called) {
                    Some(refusal) => {
                        refusal.reply(true).write(reply);
                        Done::Now(None)
                    }
                    None => function(call, args, reply)?,
                },
                // Commands on named keys, such as SET and GET, take this way.
                None => operations::start(call, Work::Command(called, args), reply),
            };
            // Tell the connection whether the reply is written already, or will be supplied later.
            call.settle(done);
            Ok(())
        });
    }
    true
}

/// Executes or starts the requests that a client has queued since MULTI. The command EXEC calls this. The result says
/// whether the reply is written already, or will be supplied later.
pub(super) fn exec(call: &mut Call<'_>, queued: &Stored, reply: &mut ReplyWriter<'_>) -> Done {
    call.connection().replies.pipeline.on_possible_write();
    operations::start(call, Work::Transaction(queued), reply)
}
