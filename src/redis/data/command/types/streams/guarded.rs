//! The commands for a replica that only Redis 8.6 or 8.8 has.
//!
//! All replicas read one stream of commands, and the release of a replica is seldom known. One that met an unknown
//! command would discard the whole transaction. So these commands are sent inside scripts, which catch the error.

use super::{id::Id, layout::Pending};
use crate::command::propagated::{Commands, batches};

/// Runs the command `ARGV[1]` on the key, if the replica has it.
const ATTEMPT: &[u8] = b"redis.pcall(ARGV[1],KEYS[1],unpack(ARGV,2))";
/// Releases the entries `ARGV[3..]` of the group `ARGV[1]`, with the delivery count `ARGV[2]`. A replica without XNACK
/// gives them to the consumer with the empty name, as its snapshot does.
const RELEASE: &[u8] = b"local k,g,n=KEYS[1],ARGV[1],ARGV[2] \
    if type(redis.pcall('XNACK',k,g,'FAIL','RETRYCOUNT',n,'FORCE','IDS',#ARGV-2,unpack(ARGV,3)))=='table' then \
    for i=3,#ARGV do redis.call('XCLAIM',k,g,'',0,ARGV[i],'TIME',0,'RETRYCOUNT',n,'FORCE','JUSTID') end end";

/// Starts the command `name` on `key`, which a replica may ignore. The caller must add `more` words.
pub(in crate::command::types) fn attempt<'c, 'a>(
    (name, key): (&str, &[u8]),
    more: usize,
    commands: &'c mut Commands<'a>,
) -> &'c mut Commands<'a> {
    commands.begin(&[b"EVAL", ATTEMPT, b"1", key, name.as_bytes()], more)
}

/// Writes the release of entries of one group.
pub(super) fn release(
    (key, group_name): (&[u8], &[u8]),
    mut released: Vec<Pending>,
    commands: &mut Commands<'_>,
) {
    released.sort_unstable_by_key(|pending| pending.turn());
    for some in released.chunk_by(|a, b| a.deliveries == b.deliveries).flat_map(batches) {
        commands.begin(&[b"EVAL", RELEASE, b"1", key, group_name], 1 + some.len());
        commands.number(some[0].deliveries);
        some.iter().for_each(|pending| _ = write_id(pending.id, commands));
    }
}

pub(super) fn write_id<'c, 'a>(id: Id, commands: &'c mut Commands<'a>) -> &'c mut Commands<'a> {
    id.with_text(|text| _ = commands.word(text));
    commands
}
