//! quorate, a replicated key-value store.
//!
//! A [`node::Node`] decides everything and does no I/O: it has no socket, file, thread, clock or
//! randomness of its own. A driver hands it bytes and the time, and carries out what it wants. The
//! drivers are the mio reactor in [`os`], the two simulated networks of `sim`, and
//! the cluster in memory for scripts and fuzzers. Each ends a turn with [`node::turn::finish_turn`], which
//! holds the rules of order:
//!
//! ```text
//!   sockets -> handle_open, _bytes, _eof, _close, _writable --+
//!   clock   -> handle_timeout --------------------------------+-> Node
//!   disk    -> handle_durable, _saved, _not_saved ------------+     |
//!   system  -> handle_measured, set_settings (reactor only) --+     |
//!                                                                   v
//!   finish_turn:  1. end_inputs                -> evictions; answers and frames into their links
//!                 2. poll_append, poll_image   -> log and checkpoint
//!                 3. output, consume           -> sockets; replies that show what is not durable wait
//!                 4. poll_action               -> dial, close
//! ```
//!
//! # The path of a SET
//!
//! 1. `os/reactor.rs` reads the socket and calls [`node::Node::handle_bytes`].
//! 2. [`node::conn::Connection`] parses the request ([`base::proto`]), finds its
//!    [command](data::command), and gives it to the node, unless memory or disk are full (`node/capacity/`):
//!    `Executor::op` in `node/client/operations.rs`. If no other node is needed, it takes the shorter
//!    way of `node/conn/direct.rs` to `Executor::direct_op`.
//! 3. Database 0: `Paxos::submit` (`node/paxos/route.rs`) finds the leader of the key's slot. If that is
//!    another node, `Paxos::forward` (`forward.rs`) sends the request there, where `Paxos::on_forward`
//!    (`serve.rs`) takes it. `Leader::execute` (`leader/mod.rs`) assigns a version under its ballot.
//!    Database 1: `Quorum::submit` asks a majority for versions first. Database 2:
//!    `node/client/local.rs` assigns a version from this node's clock. A node without peers takes a
//!    shorter way for database 0 (`node/paxos/leader/alone.rs`).
//! 4. The record goes into the [store](data::store) of the node that assigned the version, the next batch of
//!    its [`log`] (`node/replica/`), and the outbox of each peer (`node/peers/outbox.rs`).
//! 5. The answer is complete when the log has the record, in databases 0 and 1 the logs of a majority
//!    (`node/inflight.rs` counts them, then `Leader::commit`).
//!    `node/deliver.rs` gives it to the client at the end of a turn, or sends it back to the node that
//!    forwarded the request (`Paxos::on_forward_answered` in `forward.rs`).
//!
//! # The path of a replicated record
//!
//! 1. `Node::refill` (`node/peers/outbound.rs`) moves records from a peer's outbox into its link.
//! 2. There `Node::on_record` (`node/peers/inbound.rs`) merges a record into the replica. In database 0
//!    the acceptor accepts it instead (`node/paxos/serve.rs`).
//! 3. When the log has it, `Node::handle_durable` (`node/durable.rs`) sends one acknowledgement for all
//!    records so far.
//! 4. `Node::on_ack` (`node/peers/outbound.rs`) drops them from the outbox, and counts a vote for each
//!    write that waits for a majority.
//!
//! `docs/protocol.md` is the specification. Comments cite its invariants by number (I1 to I18), and the
//! rules of `docs/reconfiguration.md` (M1 to M11), which `node/membership/` follows.
//!
//! # Crates
//!
//! Each is a folder of `src`, and uses only those above it in this table. Its `lib.rs` says more.
//!
//! | crate | has | knows nothing of |
//! |---|---|---|
//! | [`base`] | time, randomness, slots, records, members, limits, buffers, RESP and text | everything below |
//! | [`data`] | tables, commands, users, Lua: Redis as a pure library | nodes, logs |
//! | [`log`] | frames, segments, checkpoints, backups | commands, peers |
//! | [`node`] | connections, peers, databases 0 to 2, changes of the members, what operators ask | the system |
//! | [`os`] | the reactor, sockets, files, TLS, signals | the command line |
//! | this program | flags, the configuration file and the subcommands, in [`cli`] | |
//!
//! The proof is in the folder `sim`, and no part of the program: the simulators (`sim/src`), the exhaustive
//! search (`sim/explore`), a disk and a cluster in memory (`sim/disk`, `sim/harness`), and models (`sim/model`).
//!
//! # Exit codes
//!
//! 0: success; 1: a failure at run time; 2: something to correct first, as flags, addresses, a port in use or
//! damaged data; 3: the disk failed, or had no room to start or stop.
//!
//! # Glossary
//!
//! | term | meaning |
//! |---|---|
//! | slot | one of 16,384 groups of keys, as in Redis Cluster; each has its own leader in database 0 |
//! | ballot | (counter, node): the term of a leader |
//! | version | the order of a key's records: (ballot, number) or (hybrid logical clock, node, incarnation) |
//! | map, epoch | the list of members, and its number |
//! | voter, learner | a member that majorities count; one that they don't count yet |
//! | incarnation | one run of a node, from start to stop |
//! | identity | of a cluster: what tells it from another one with the same founders |
//! | displaced | of a node: its directory may be the wrong one, so it serves no data |
//! | stream | the writes that a node sends to a peer, in order, over any number of links |
//! | session | the life of a stream: it ends when a peer restarts or falls too far behind |
//! | outbox | the part of a stream that the peer has not acknowledged |
//! | group commit | one batch of log entries per turn, synced together |
//! | in flight | written, but not yet durable at a majority |
//! | parked | waiting for a leader |
//! | undecided | of a record: perhaps no majority has it |
//! | copied | of a slot: got in a recovery, and so no proof that anything was accepted |
//! | repair pass | a comparison of two replicas by digests, which copies what is missing |
//! | GC watermark | the version up to which all members have everything, so that tombstones can go |
//! | horizon | the same among the members that stayed while others were away for long |
//! | hook, planted bug | a place that simulations must pass; a bug that they must find |

mod cli;

use std::process::ExitCode;

use mimalloc::MiMalloc;

/// Requests allocate small blocks of ever changing sizes, which the system's allocator is slow at.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    match cli::run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            failure.report();
            failure.exit_code()
        }
    }
}
