//! The commands that write a checkpoint or stop the node: SAVE, BGSAVE, BGREWRITEAOF, LASTSAVE and SHUTDOWN.

use super::call::{Call, Outcome, Reply, ok};
use crate::connections::Wait;
use base::proto::Args;
use data::command::{
    CommandError::{Fixed, Syntax},
    args::word,
};

const SAVE_IN_PROGRESS: &str = "ERR Background save already in progress";
const TEMPORARY: &str = "ERR this server was started with save off, and deletes its data when it ends; copy the \
    data with `quorate backup`, or start the server with save or appendonly yes";

pub(super) fn save<'a>(call: &mut Call<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    require_persistence(call)?;
    reload(call, args, reply)
}

/// DEBUG RELOAD and DEBUG LOADAOF only write a checkpoint.
pub(super) fn reload<'a>(call: &mut Call<'_>, _: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    begin_checkpoint(call, SAVE_IN_PROGRESS)?;
    call.wait_for(Wait::Saved(call.node.checkpoint.completed() + 1));
    ok(reply)
}

/// BGSAVE. SCHEDULE, with which Redis may wait for an AOF rewrite, has no effect because there is no rewrite to wait
/// for.
pub(super) fn bg_save<'a>(
    call: &mut Call<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    if args.len() > 2 || (args.len() == 2 && !word(args, 1).eq_ignore_ascii_case(b"schedule")) {
        return Err(Syntax);
    }
    require_persistence(call)?;
    begin_checkpoint(call, SAVE_IN_PROGRESS)?;
    reply.simple("Background saving started");
    Ok(())
}

/// BGREWRITEAOF writes a checkpoint too, which replaces the log before it.
pub(super) fn bg_rewrite_aof<'a>(
    call: &mut Call<'_>,
    _: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    require_persistence(call)?;
    begin_checkpoint(call, "ERR Background append only file rewriting already in progress")?;
    reply.simple("Background append only file rewriting started");
    Ok(())
}

pub(super) fn last_save<'a>(call: &mut Call<'_>, _: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    reply.integer((call.node.checkpoint.completed_at_ms() / 1000) as i64);
    Ok(())
}

/// SHUTDOWN. The options have no effect: the log contains all acknowledged writes, and peers and clients still receive
/// their pending output. As in Redis, the connection is closed without a reply.
pub(super) fn shutdown<'a>(call: &mut Call<'_>, args: Args<'a>, _: Reply<'_, '_>) -> Outcome<'a> {
    let (mut save, mut no_save, mut others, mut abort) = (false, false, false, false);
    for option in args.from(1).iter() {
        match &option.to_ascii_lowercase()[..] {
            b"abort" => abort = true,
            b"force" | b"now" => others = true,
            b"nosave" => no_save = true,
            b"save" => save = true,
            _ => return Err(Syntax),
        }
    }
    if (save && no_save) || (abort && (save || no_save || others)) {
        return Err(Syntax);
    } else if abort {
        // A node that is shutting down accepts no requests, so there is never a shutdown to abort.
        return Err(Fixed("ERR No shutdown in progress."));
    } else if save {
        require_persistence(call)?;
    }
    call.node.stopping.stops = true;
    call.close_after_reply();
    Ok(())
}

pub(super) const fn require_persistence<'a>(call: &Call<'_>) -> Outcome<'a> {
    if call.node.setup.access.refusals.persistence { Err(Fixed(TEMPORARY)) } else { Ok(()) }
}

/// `in_progress` is the error if a checkpoint is already being written.
fn begin_checkpoint<'a>(call: &mut Call<'_>, in_progress: &'static str) -> Outcome<'a> {
    let checkpoint = &mut call.node.checkpoint;
    if !checkpoint.is_idle() {
        return Err(Fixed(in_progress));
    } else if checkpoint.has_no_room {
        return Err(Fixed("ERR the disk has no room for a checkpoint; free some space"));
    }
    checkpoint.want();
    Ok(())
}
