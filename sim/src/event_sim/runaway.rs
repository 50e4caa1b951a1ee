//! A script that writes and then does not end, and the oracle that checks that it is stopped and undone.
//!
//! A turn takes no simulated time. So the leader first gets the request and stands still, while its `Busy` frames name
//! the script. When the fault ends or a kill arrives, it runs the turn with a clock that races for this script only.

use std::cell::Cell;

use base::{proto::append_header, running::Running, slot::Slot};
use data::store::strong::StrongDb;
use node::{LinkId, Node};

use crate::oracle::{Failure, Kind};

const KEY: &str = "runaway";
/// The loop is bounded, because a leader that has no room for the request runs it in a later turn, without a clock.
const SCRIPT: &str = "redis.call('set', KEYS[1], 1) for n = 1, 3e5 do end error('not stopped')";
/// The script reaches `script-timeout` within this many readings of the clock.
const READINGS: u64 = 8;

/// The state of [`clock`].
#[derive(Clone, Copy, Default)]
struct Race {
    /// The client whose request makes the clock advance.
    client: Option<LinkId>,
    is_killed: bool,
    readings: u64,
    nanos_per_reading: u64,
}

thread_local! {
static RUNNING: &'static Running = Box::leak(Box::default());
static RACE: Cell<Race> = Cell::default();
}

/// The leader's clock. It also does what the keepalive thread does with a kill.
fn clock() -> u64 {
    let (mut race, running) = (RACE.get(), RUNNING.with(|running| *running));
    if running.command().is_some()
        && race.client.is_some_and(|link| running.client() == Some(link.index()))
    {
        race.readings += 1;
        RACE.set(race);
        if race.is_killed
            && let Some(script) = running.script()
        {
            running.kill(script);
        }
    }
    race.readings * race.nanos_per_reading
}

/// Lends a node the clock for one turn. `client` is the link on which the script has come.
pub(super) fn begin_race(node: &mut Node, client: LinkId, is_killed: bool) {
    let nanos_per_reading = node.settings().requests.time_max.0 * 1_000_000 / READINGS;
    RACE.set(Race { client: Some(client), is_killed, readings: 0, nanos_per_reading });
    node.set_clock(Some(clock));
    node.set_running(Some(RUNNING.with(|running| *running)));
}

/// Takes the clock back, and checks how the script has ended. Returns whether it has run at all.
pub(super) fn end_race(node: &mut Node, key: &str) -> Result<bool, Failure> {
    let Race { is_killed, readings, .. } = RACE.take();
    node.set_clock(None);
    node.set_running(None);
    let problem = if node.tables().keys.get(StrongDb::FIRST, key.as_bytes()).is_some() {
        "has left its write behind"
    } else if is_killed && readings > READINGS {
        "ran on after SCRIPT KILL"
    } else if readings > 2 * READINGS {
        "ran on after script-timeout"
    } else {
        return Ok(readings > 0);
    };
    Err(Failure::new(
        Kind::Safety,
        "runaway",
        &format!("the script at {} {problem}", node.members().me()),
    ))
}

/// Returns a key for which `leader` runs the script itself, unless its shard has no slots.
pub(super) fn key_at(leader: &Node) -> Option<String> {
    let Some(state) = leader.shard_state() else { return Some(KEY.to_owned()) };
    let slots = leader.store().slots();
    let mut keys = (0..8 * slots).map(|number| format!("{KEY}{number}"));
    keys.find(|key| state.serves(Slot::of(key.as_bytes(), slots).0))
}

pub(super) fn request(key: &str) -> Vec<u8> {
    encode(&["EVAL", SCRIPT, "1", key])
}

pub(super) fn encode(words: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    append_header(b'*', words.len() as u64, &mut bytes);
    for word in words {
        append_header(b'$', word.len() as u64, &mut bytes);
        bytes.extend(word.bytes().chain(*b"\r\n"));
    }
    bytes
}
