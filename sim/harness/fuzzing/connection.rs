//! Fuzzes a client connection. The replies must be the same however the input is split into chunks.

use std::collections::{BTreeMap, VecDeque};

use super::{lua::carry_out, requests::LIMITS};
use base::{
    limits::Limits,
    proto::Workspace,
    record::{Db, Version},
};
use data::{
    command::{
        Command,
        op::{Action, Held},
    },
    lua::Engine,
    store::strong::Tables,
    tx::{Replies, Requests},
};
use node::conn::{After, Connection, Done, Host, Request, Submission, Ticket};

/// A minimal store: the real commands for the strong databases, and a `BTreeMap` for the other two.
struct Store {
    tables: Tables,
    lua: Engine,
    map: BTreeMap<(Db, Vec<u8>), Vec<u8>>,
    /// For each submitted batch of requests, the replies that the connection has not received yet.
    runs: VecDeque<(Ticket, After, Replies)>,
}

/// Runs one input. Its first byte chooses the chunk size.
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

/// Like `in_any_dialect`, but after PROTO TEXT, where `*` has no special meaning.
fn as_text(data: &[u8]) {
    let Some((cut, bytes)) = data.split_first() else { return };
    let pinned = [b"PROTO TEXT\n", bytes].concat();
    let whole = talk(&pinned, pinned.len());
    assert_eq!(whole, talk(&pinned, usize::from(*cut) + 1));
    assert_eq!(whole, talk(&pinned, 1));
    assert!(whole.ends_with(b"\n"), "replies end with a line's end");
    // The text checks do not apply if the input itself switches to RESP.
    let stays = !whole.windows(6).any(|bytes| bytes == b"\n+OK\r\n");
    assert!(!stays || std::str::from_utf8(&whole).is_ok(), "plain replies are text");
    assert!(!stays || !whole.contains(&b'\r'), "plain replies are lines that end with LF");
}

/// Returns all replies to `input`. The client writes and reads in chunks of `piece` bytes.
fn talk(input: &[u8], piece: usize) -> Vec<u8> {
    let mut connection = Connection::new();
    let mut workspace = Workspace::default();
    let limits = Limits { script_steps_max: 5000, script_memory_max: 1 << 20, ..Limits::DEFAULT };
    let (tables, lua) = (Tables::new(1, 0), Engine::new(&limits));
    let mut store = Store { tables, lua, map: BTreeMap::new(), runs: VecDeque::new() };
    let mut replies = Vec::new();
    for bytes in input.chunks(piece) {
        while connection.is_paused() {
            take(&mut connection, piece, &mut replies);
            store.resume(&mut connection, &mut workspace);
        }
        if !connection.wants_read() {
            break;
        }
        assert!(connection.first_key(bytes).is_none_or(|(_, key)| key.len() < bytes.len()));
        connection.handle_bytes(bytes, &LIMITS, &mut workspace, &mut store);
        store.resume(&mut connection, &mut workspace);
    }
    connection.handle_eof(&LIMITS, &mut workspace, &mut store);
    store.resume(&mut connection, &mut workspace);
    while !connection.is_finished() {
        assert!(!connection.output().is_empty(), "an ended connection owes replies or is finished");
        take(&mut connection, piece, &mut replies);
        store.resume(&mut connection, &mut workspace);
    }
    replies
}

fn take(connection: &mut Connection, piece: usize, replies: &mut Vec<u8>) {
    let taken = connection.output().len().min(piece);
    replies.extend_from_slice(&connection.output()[..taken]);
    connection.consume(taken);
}

impl Store {
    /// Hands all pending replies to the connection, including those of requests that were waiting for earlier replies.
    fn resume(&mut self, connection: &mut Connection, workspace: &mut Workspace) {
        connection.resume(&LIMITS, workspace, self);
        while let Some((ticket, after, replies)) = self.runs.pop_front() {
            if let After::Select(db) = after {
                connection.select_strong(db);
            }
            if after == After::Watch {
                connection.reply(ticket, &LIMITS, |reply| reply.ok());
            } else {
                connection.give(replies.bytes(0, replies.len()));
                connection.end_place(true, &LIMITS);
            }
            connection.resume(&LIMITS, workspace, self);
        }
    }
}

impl Host for Store {
    fn execute(&mut self, request: Request<'_>) -> Done {
        let (Request { db, command, mut reply, .. }, map) = (request, &mut self.map);
        match *command {
            Command::Op { op } => {
                let place = (db, op.key.to_vec());
                let held = |value| Held { value, expires_at_ms: None, version: Version::NONE };
                op.answer(map.get(&place).map(Vec::as_slice).map(held), 0).write(&mut reply);
                match op.action {
                    Action::Delete => drop(map.remove(&place)),
                    Action::Set { .. } => drop(map.insert(place, op.value.to_vec())),
                    _ => {}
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
        Done::Now(None)
    }

    fn submit(&mut self, request: Submission<'_>) -> Result<(), String> {
        let mut requests = Requests::new(request.context.clone());
        match request.transaction {
            Some((commands, watched)) => {
                requests.push_transaction(request.called, watched, commands)
            }
            None if matches!(request.called.name, "records" | "snapshot") => {
                return Err("ERR no copy here".to_owned());
            }
            None => requests.push_run((request.called, request.args), request.more),
        }
        let run = self.runs.pop_back_if(|(ticket, ..)| *ticket == request.ticket);
        let mut replies = run.map(|(.., replies)| replies).unwrap_or_default();
        carry_out(&requests, (&mut self.tables, &mut self.lua), &mut replies);
        self.runs.push_back((request.ticket, request.after, replies));
        Ok(())
    }
}
