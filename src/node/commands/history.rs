//! HISTORY FILES and HISTORY READ, with which `quorate history` and `quorate backup --before` read a node's files.

use super::call::{Call, Outcome, Reply};
use base::proto::Args;
use data::command::{
    CommandError::Fixed,
    args::{NOT_AN_INTEGER, word},
};
use log::Fetch;

pub(super) fn files<'a>(call: &mut Call<'_>, _: Args<'a>, _: Reply<'_, '_>) -> Outcome<'a> {
    let caller = call.defer_alone();
    call.node.clients.fetches.begin(caller, Fetch::Names);
    Ok(())
}

pub(super) fn read<'a>(call: &mut Call<'_>, args: Args<'a>, _: Reply<'_, '_>) -> Outcome<'a> {
    let number = |at| str::from_utf8(word(args, at)).ok()?.parse::<u64>().ok();
    let (offset, size) = number(3).zip(number(4)).ok_or(Fixed(NOT_AN_INTEGER))?;
    let name = String::from_utf8_lossy(word(args, 2)).into_owned();
    let size = usize::try_from(size).unwrap_or(usize::MAX);
    let caller = call.defer_alone();
    call.node.clients.fetches.begin(caller, Fetch::Part { name, offset, size });
    Ok(())
}
