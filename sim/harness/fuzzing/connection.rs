//! Fuzzes a client connection. The replies must be the same however the input is split into chunks, and no request may
//! make a node panic.

use super::{lua::carry_out, requests::LIMITS};
use crate::cluster::{Cluster, Setup};
use base::{
    limits::Limits,
    proto::{Args, Workspace, reply::ReplyWriter},
    time::Millis,
};
use data::{
    command::{Spec, spec::Run},
    lua::Engine,
    store::strong::{StrongDb, Tables},
    tx::{Context, Replies, Requests},
};
use node::{
    Loading,
    connections::{Connection, Input},
};

/// A connection whose commands on keys run at once, on tables of their own.
struct Store {
    connection: Connection,
    workspace: Workspace,
    tables: Tables,
    lua: Engine,
}

/// Runs one input. Its first byte chooses the chunk size.
pub fn connection(data: &[u8]) {
    in_any_dialect(data);
    as_text(data);
    at_node(data);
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

/// Sends the input to a whole node, which also executes the server commands and those of the weaker databases. Its
/// replies are not compared, because some of them show buffer sizes and times.
fn at_node(data: &[u8]) {
    let Some((_, bytes)) = data.split_first() else { return };
    let limits = Limits { script_steps_max: 5000, script_memory_max: 1 << 20, ..LIMITS };
    let mut cluster = Cluster::new(Setup { nodes: 1, limits, ..Setup::default() });
    cluster.advance(Millis(100));
    let client = cluster.connect(0);
    cluster.send(client, bytes);
    cluster.half_close(client);
    cluster.advance(Millis(100));
    assert!(cluster.node(0).is_none_or(|node| node.miscounted() == 0));
}

/// Returns all replies to `input`. The client writes and reads in chunks of `piece` bytes.
fn talk(input: &[u8], piece: usize) -> Vec<u8> {
    let limits = Limits { script_steps_max: 5000, script_memory_max: 1 << 20, ..Limits::DEFAULT };
    let (tables, lua) = (Tables::new(1, 0), Engine::new(&limits));
    let mut store =
        Store { connection: Connection::new(), workspace: Workspace::default(), tables, lua };
    let mut replies = Vec::new();
    for bytes in input.chunks(piece) {
        while store.connection.is_paused() {
            store.read(piece, &mut replies);
        }
        if !store.connection.wants_read() {
            break;
        }
        assert!(store.connection.first_key(bytes).is_none_or(|(_, key)| key.len() < bytes.len()));
        store.feed(Input::Bytes(bytes));
    }
    store.feed(Input::Eof);
    while !store.connection.is_finished() {
        assert!(
            !store.connection.output().is_empty(),
            "an ended connection owes replies or is finished"
        );
        store.read(piece, &mut replies);
    }
    replies
}

impl Store {
    fn feed(&mut self, input: Input<'_>) {
        let Self { connection, workspace, tables, lua } = self;
        let answer = |called: &'static Spec, args: Args<'_>, reply: &mut ReplyWriter<'_>| {
            if matches!(called.run, Run::Never) || called.name == "watch" {
                return false;
            }
            let mut requests = Requests::new(Context {
                db: StrongDb::FIRST,
                style: reply.style(),
                all_are_strong: false,
                user: None,
                credentials: data::acl::Credentials::FINAL,
                shortage: None,
                reader: None,
                author: None,
                extent: Default::default(),
            });
            requests.push_run((called, args), &[]);
            let mut replies = Replies::default();
            carry_out(&requests, (tables, lua), &mut replies);
            reply.one_written(replies.bytes(0, replies.len()));
            true
        };
        input.feed(
            &mut Loading { connection, is_alone: true, refusal: "ERR this needs a node", answer },
            &LIMITS,
            workspace,
        );
    }

    /// Reads at most `piece` bytes of output, and lets the connection go on.
    fn read(&mut self, piece: usize, replies: &mut Vec<u8>) {
        let taken = self.connection.output().len().min(piece);
        replies.extend_from_slice(&self.connection.output()[..taken]);
        self.connection.consume(taken);
        self.feed(Input::Resume);
    }
}
