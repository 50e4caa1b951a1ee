//! A client's bytes, whole and in pieces: the replies must be the same however they are cut.

use std::collections::BTreeMap;

use super::requests::LIMITS;
use base::{
    proto::{Workspace, reply::ReplyWriter},
    record::{Db, Version},
};
use data::command::{
    Command,
    op::{Effect, Held},
};
use node::conn::{Connection, Done, Request};

/// Runs one input. Its first byte chooses the cuts.
pub fn connection(data: &[u8]) {
    in_any_dialect(data);
    as_text(data);
}

fn in_any_dialect(data: &[u8]) {
    let Some((cut, bytes)) = data.split_first() else { return };
    let whole = talk(bytes, bytes.len().max(1));
    assert_eq!(whole, talk(bytes, usize::from(*cut) + 1));
    assert_eq!(whole, talk(bytes, 1));
}

/// The same after PROTO TEXT, where `*` has no meaning.
fn as_text(data: &[u8]) {
    let Some((cut, bytes)) = data.split_first() else { return };
    let pinned = [b"PROTO TEXT\n", bytes].concat();
    let whole = talk(&pinned, pinned.len());
    assert_eq!(whole, talk(&pinned, usize::from(*cut) + 1));
    assert_eq!(whole, talk(&pinned, 1));
    assert!(whole.ends_with(b"\n"), "replies end with a line's end");
    // Unless the input itself asks for RESP.
    let stays = !whole.windows(6).any(|bytes| bytes == b"\n+OK\r\n");
    assert!(!stays || std::str::from_utf8(&whole).is_ok(), "plain replies are text");
    assert!(!stays || !whole.contains(&b'\r'), "plain replies are lines that end with LF");
}

/// All replies to `input`, sent in pieces of `piece` bytes by a client that reads in pieces too.
fn talk(input: &[u8], piece: usize) -> Vec<u8> {
    let mut connection = Connection::new();
    let mut workspace = Workspace::default();
    let mut map: BTreeMap<(Db, Vec<u8>), Vec<u8>> = BTreeMap::new();
    let mut execute = |request: Request<'_>| {
        let Request { db, command, mut reply, .. } = request;
        run(&mut map, db, *command, &mut reply);
        Done::Now(None)
    };
    let mut replies = Vec::new();
    for bytes in input.chunks(piece) {
        while connection.is_paused() {
            take(&mut connection, piece, &mut replies);
            connection.resume(&LIMITS, &mut workspace, &mut execute);
        }
        if !connection.wants_read() {
            break;
        }
        assert!(connection.first_key(bytes).is_none_or(|(_, key)| key.len() < bytes.len()));
        connection.handle_bytes(bytes, &LIMITS, &mut workspace, &mut execute);
    }
    connection.handle_eof(&LIMITS, &mut workspace, &mut execute);
    while !connection.is_finished() {
        assert!(!connection.output().is_empty(), "an ended connection owes replies or is finished");
        take(&mut connection, piece, &mut replies);
        connection.resume(&LIMITS, &mut workspace, &mut execute);
    }
    replies
}

fn take(connection: &mut Connection, piece: usize, replies: &mut Vec<u8>) {
    let taken = connection.output().len().min(piece);
    replies.extend_from_slice(&connection.output()[..taken]);
    connection.consume(taken);
}

fn run(
    map: &mut BTreeMap<(Db, Vec<u8>), Vec<u8>>,
    db: Db,
    command: Command<'_>,
    reply: &mut ReplyWriter<'_>,
) {
    match command {
        Command::Op { op, .. } => {
            let place = (db, op.key.to_vec());
            let value = map.get(&place).cloned();
            let held = |value| Held { value, expires_at_ms: None, version: Version::NONE };
            let (effect, answer) = op.apply(value.as_deref().map(held), 0);
            answer.write(reply);
            match effect {
                Effect::Delete => drop(map.remove(&place)),
                Effect::None => {}
                Effect::Put { value, .. } => drop(map.insert(place, value.into_owned())),
            }
        }
        Command::Del { keys } => {
            let deleted = keys.iter().filter(|key| map.remove(&(db, key.to_vec())).is_some());
            reply.integer(deleted.count() as i64);
        }
        Command::Exists { keys } => {
            let held = keys.iter().filter(|key| map.contains_key(&(db, key.to_vec())));
            reply.integer(held.count() as i64);
        }
        Command::DbSize => reply.integer(map.len() as i64),
        _ => reply.ok(),
    }
}
