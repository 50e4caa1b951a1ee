//! Admits large requests and transactions before they are read (M2 in `docs/internals/memory.md`).
//!
//! Each claims several times its size, for the copies that it will need. Those that don't fit wait in the order of
//! their arrival. The size of a request with many arguments shows only as it is read, so its claim grows. Half of the
//! room is kept for the oldest request, which can therefore be completed however many others are half read.

use super::{Connections, state::Client};
use crate::LinkId;
use base::{
    limits::Timing,
    probe::{Mutant, planted},
    proto::RequestError,
    time::{Instant, Now},
};

/// A request of up to this many bytes needs no admission, unless memory is short.
pub(crate) const SMALL_INPUT_MAX: usize = 64 * 1024;

/// Returns the most memory that a write of `size` bytes needs: for the input, the request, the entry and the data.
pub(crate) const fn cost_of_request(size: u64) -> u64 {
    size * 9 / 2
}

/// Whether the request or transaction that a client is sending needs an admission, and has one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum InputState {
    #[default]
    Small,
    Admitted,
    Waiting,
}

/// The memory for large requests, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InputRoom {
    /// What the claims may add up to now.
    pub(crate) available: u64,
    /// The part of `available` that only the oldest request gets.
    pub(crate) kept_for_oldest: u64,
    /// A request that costs more than this is refused without a wait.
    pub(crate) cost_max: u64,
}

#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct LargeInput {
    pub(super) link: LinkId,
    /// The number of the client's commands that had started before this one.
    commands: u64,
    /// The size up to which it is admitted.
    admitted: usize,
    waits_since: Option<Instant>,
}

impl LargeInput {
    pub(super) const fn new(link: LinkId, client: &Client) -> Self {
        Self { link, commands: client.client_info.commands, admitted: 0, waits_since: None }
    }
}

impl Connections {
    pub(crate) const fn has_large_inputs(&self) -> bool {
        !self.large_inputs.is_empty()
    }

    /// Returns the bytes that are allocated for large requests, but have not arrived. They are not resident.
    pub(crate) fn unfilled_input(&self) -> usize {
        let clients = self.large_inputs.iter().filter_map(|input| self.get(input.link));
        clients.map(|client| client.connection.unparsed_room()).sum()
    }

    /// Decides which large requests are read in the next turn, and refuses those that can't be. Returns whether the
    /// oldest one waits.
    pub(crate) fn admit_inputs(&mut self, now: Now, room: InputRoom, timing: &Timing) -> bool {
        self.drop_finished_inputs();
        let mut available = room.available.saturating_sub(self.admitted_claims(now.mono, timing));
        let (mut kept, mut is_blocked, mut refused) = (0, false, Vec::new());
        for input in &mut self.large_inputs {
            let Some(client) = self.table.get_mut(input.link) else { continue };
            let size = client.connection.incoming();
            if is_silent(client, now.mono, timing) {
                continue;
            }
            if input.admitted < size {
                let (claim, since) = (claim(client), *input.waits_since.get_or_insert(now.mono));
                let fits = !is_blocked && claim + kept <= available;
                if fits && cost_of_request(size as u64) <= room.cost_max
                    || planted(Mutant::AdmitsEveryRequest)
                {
                    available = available.saturating_sub(claim);
                    (input.admitted, input.waits_since) = (size, None);
                    // The client's silence counts from here: it was not read while it waited.
                    (client.input, client.client_info.heard) = (InputState::Admitted, now.mono);
                } else if cost_of_request(size as u64) > room.cost_max
                    || since + timing.progress <= now.mono
                {
                    refused.push(input.link);
                    continue;
                } else {
                    (input.admitted, client.input) = (0, InputState::Waiting);
                    is_blocked |= kept == 0;
                }
            }
            kept = room.kept_for_oldest.max(1);
        }
        let error = RequestError::NoMemory { max: (room.cost_max * 2 / 9) as usize };
        refused.into_iter().for_each(|link| self.refuse_input(now, link, error));
        is_blocked
    }

    /// Removes the requests that are complete. The next large one of the same client goes to the end of the queue.
    fn drop_finished_inputs(&mut self) {
        let mut next = Vec::new();
        self.large_inputs.retain(|input| {
            let Some(client) = self.table.get_mut(input.link) else { return false };
            let is_large = client.connection.incoming() > self.small_input_max;
            if is_large && client.client_info.commands == input.commands {
                return true;
            }
            client.input = if is_large { InputState::Waiting } else { InputState::Small };
            next.extend(is_large.then(|| LargeInput::new(input.link, client)));
            false
        });
        self.large_inputs.append(&mut next);
    }

    /// Returns the claims of the requests that are admitted at their current size. A client that has stopped sending
    /// loses its claim, and needs a new admission after its next bytes.
    fn admitted_claims(&mut self, now: Instant, timing: &Timing) -> u64 {
        let mut claims = 0;
        for input in &mut self.large_inputs {
            let Some(client) = self.table.get(input.link) else { continue };
            if is_silent(client, now, timing) {
                input.admitted = 0;
            } else if input.admitted >= client.connection.incoming() {
                claims += claim(client);
            }
        }
        claims
    }

    fn refuse_input(&mut self, now: Now, link: LinkId, error: RequestError) {
        let limits = self.limits;
        self.large_inputs.retain(|input| input.link != link);
        self.run(now, link, |client| {
            client.input = InputState::Small;
            client.connection.refuse_unfinished(error, &limits);
        });
    }
}

/// Returns the memory that a client's large request will need besides what has arrived.
fn claim(Client { connection, .. }: &Client) -> u64 {
    let arrived = connection.unparsed() + connection.multi.size();
    cost_of_request(connection.incoming() as u64).saturating_sub(arrived as u64)
}

fn is_silent(client: &Client, now: Instant, timing: &Timing) -> bool {
    client.input == InputState::Admitted && client.client_info.heard + timing.request <= now
}
