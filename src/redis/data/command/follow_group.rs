//! Keeps the shard's view of its [`Group`] in step with its following state, and fences a shard that is outdated.
//!
//! The fence is a part of the change that brings the news. So no stored view names a successor beside an open shard.

use super::{
    CommandError::Fixed,
    follow_slots::{SLOTS_MOVE, slots_move},
    run::words::Done,
};
use crate::{
    store::strong::{Following, Group, Role, Standing},
    tx::Tx,
};
use base::probe::{Mutant, planted};

/// Runs FOLLOW SET GROUP.
pub(super) fn merge(tx: &mut Tx<'_>, text: &[u8]) -> Done<'static> {
    let sent = str::from_utf8(text).ok().and_then(Group::parse);
    let sent = sent.ok_or(Fixed("ERR the value is not a group as FOLLOW STATUS shows it"))?;
    // A standby may have been opened since its feeder asked it to join the group of its source.
    let may_join = sent.own().role != Role::Standby || tx.following().standby_source().is_some();
    let Some(mut group) = Group::of(tx.following()) else {
        return if may_join { store(tx, sent) } else { Ok(()) };
    };
    // A leader of an earlier release has opened the shard, and left the view as it was.
    if !tx.following().is_on() && group.own().role != Role::Open {
        open(tx, &mut group);
    }
    if may_join || group.is_with(&sent) {
        group.update(sent);
    }
    store(tx, group)
}

/// Records that the shard has stopped following. Unless `is_promoted`, a cut-over has only lifted its own fence.
pub(super) fn on_stopped(tx: &mut Tx<'_>, is_promoted: bool) -> Done<'static> {
    let Some(mut group) = Group::of(tx.following()) else { return Ok(()) };
    if is_promoted {
        open(tx, &mut group);
    }
    store(tx, group)
}

pub(super) fn on_demoted(tx: &mut Tx<'_>) -> Done<'static> {
    Group::of(tx.following()).map_or(Ok(()), |group| store(tx, group))
}

/// Whether the shard is fenced because another cluster is open.
pub(super) fn is_outdated(following: &Following) -> bool {
    Group::of(following).is_some_and(|it| it.own().role == Role::Fenced && it.successor().is_some())
}

/// `quorate promote` sets the watch before it opens a cluster, unless it detaches it.
fn open(tx: &mut Tx<'_>, group: &mut Group) {
    if tx.following().field(Following::WATCH).is_empty() && !planted(Mutant::DetachedStaysInGroup) {
        group.detach();
    } else {
        group.promote(tx.options.wall_ms);
    }
}

fn store(tx: &mut Tx<'_>, mut group: Group) -> Done<'static> {
    let (standing, successor) = (tx.following().standing(), group.successor());
    if tx.following().standby_source().is_some() {
        group.set_role(Role::Standby);
    } else if let Some(name) = successor.map(|it| format!("redis://{}", it.address())) {
        if standing == Standing::Open && slots_move(tx) {
            return Err(Fixed(SLOTS_MOVE));
        }
        let has_own_keys = matches!(standing, Standing::Fenced | Standing::Open);
        if has_own_keys && tx.following().source() != Some(&name) {
            tx.start_following(&name);
        }
        group.set_role(Role::Fenced);
    } else if standing == Standing::Open {
        group.set_role(Role::Open);
    }
    for (name, value) in group.fields() {
        tx.set_following_field(name.as_bytes(), value.as_bytes());
    }
    Ok(())
}
