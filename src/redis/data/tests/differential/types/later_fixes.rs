//! The replies that Redis has corrected since version 8.8, with which the tests compare.

use crate::{
    host::Words,
    server::{Reply, Server},
};

/// Changes a reply that `redis` has just given to `command` into that of a later version.
pub(super) fn correct(command: &Words, reply: &mut Reply, redis: &mut Server) {
    // With ACKED, Redis 8.8 says that a group still needs an entry which does not exist.
    let missing = match &command[0][..] {
        b"XACKDEL" => ":1\r\n",
        b"XDELEX" => ":-1\r\n",
        _ => return,
    };
    let ids = command.iter().skip_while(|word| !word.eq_ignore_ascii_case(b"ids")).skip(2);
    for (fate, id) in reply.items.iter_mut().zip(ids).filter(|(fate, _)| fate.number() == Some(2)) {
        // In a range, an ID without a sequence number would stand for all entries of its millisecond.
        let id = if id.contains(&b'-') { id.clone() } else { [id, &b"-0"[..]].concat() };
        let range = vec![b"XRANGE".to_vec(), command[1].clone(), id.clone(), id];
        if redis.ask(&[range]).items.is_empty() {
            fate.bytes = missing.into();
        }
    }
}
