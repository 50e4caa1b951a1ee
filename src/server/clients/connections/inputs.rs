//! Admits large requests and transactions before they are read (P2 in `docs/internals/memory.md`).
//!
//! Each claims several times its size, for the copies that it will need. Those that don't fit wait in the order of
//! their arrival. The size of a request with many arguments shows only as it is read, so its claim grows. Half of the
//! room is kept for the oldest request, which can therefore be completed however many others are half read.
//!
//! The free memory can also shrink while a request is read. A request whose claim no longer fits waits again, so that
//! its last bytes are read only in a turn in which it can run.

use super::state::{Client, InputState};
use base::{
    limits::Timing,
    probe::{Mutant, planted},
    proto::{Args, resp},
    time::Instant,
};
use capacity::budget::{InputRoom, cost_of_request};
use data::{acl::Login, command::Spec};
use driver::LinkId;
use net::Table;

/// A request of up to this many bytes needs no admission, unless memory is short.
pub const SMALL_INPUT_MAX: usize = 64 * 1024;

/// The requests that have or need an admission, oldest first.
#[derive(Clone, Debug, Hash)]
pub struct LargeInputs {
    queue: Vec<LargeInput>,
    /// The size above which a request needs an admission.
    pub small_max: usize,
    /// The bytes for the small requests of all clients, and the least that each client gets.
    small_room: usize,
    small_min: usize,
}

/// The oldest large request after a turn.
#[derive(Clone, Copy, Debug, Default)]
pub struct Admission {
    pub is_waiting: bool,
    /// The memory that it needs if it is a write, whether or not it is admitted. Otherwise 0.
    pub cost_of_write: u64,
}

#[derive(Clone, Copy, Debug, Hash)]
struct LargeInput {
    link: LinkId,
    /// The number of the client's commands that had started before this one.
    commands: u64,
    /// The size up to which it is admitted.
    admitted: usize,
    waits_since: Option<Instant>,
}

impl LargeInput {
    const fn new(link: LinkId, client: &Client) -> Self {
        Self { link, commands: client.client_info.commands, admitted: 0, waits_since: None }
    }
}

impl Default for LargeInputs {
    fn default() -> Self {
        Self { queue: Vec::new(), small_max: usize::MAX, small_room: usize::MAX, small_min: 0 }
    }
}

impl LargeInputs {
    pub(super) const fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) const fn set_small_room(&mut self, for_all: usize, least: usize) {
        (self.small_room, self.small_min) = (for_all, least);
    }

    /// Divides the memory for small requests among the clients, unless it has no limit.
    pub(super) fn divide_small_room(&mut self, clients: usize) {
        let for_each = (self.small_room / clients.max(1)).max(self.small_min);
        let is_limited = self.small_room < usize::MAX;
        self.small_max = if is_limited { for_each.clamp(1, SMALL_INPUT_MAX) } else { usize::MAX };
    }

    /// Queues the request that a client is sending, if it has turned out to be large.
    #[inline(always)]
    pub(super) fn on_input(&mut self, link: LinkId, client: &mut Client) {
        if client.connection.incoming() > self.small_max && client.input == InputState::Small {
            client.input = InputState::Waiting;
            self.queue.push(LargeInput::new(link, client));
        }
    }

    pub(super) fn forget(&mut self, link: LinkId) {
        self.queue.retain(|input| input.link != link);
    }

    /// Returns the bytes that are allocated for the requests, but have not arrived. They are not resident.
    pub(super) fn unfilled(&self, table: &Table<Client>) -> usize {
        let clients = self.queue.iter().filter_map(|input| table.get(input.link));
        clients.map(|client| client.connection.unparsed_room()).sum()
    }

    /// Returns the clients that wait with an input buffer that is mostly empty. An earlier request may have filled it,
    /// so it may be resident although it counts as [unfilled](Self::unfilled), and no claim covers it.
    pub(super) fn waiting_with_room(&self, table: &Table<Client>) -> Vec<LinkId> {
        let has_room = |Client { input, connection, .. }: &Client| {
            *input == InputState::Waiting && connection.unparsed_room() > connection.unparsed()
        };
        let links = self.queue.iter().map(|input| input.link);
        links.filter(|link| table.get(*link).is_some_and(has_room)).collect()
    }

    /// Decides which requests are read in the next turn. Also returns the clients whose request must be refused.
    pub(super) fn admit(
        &mut self,
        now: Instant,
        table: &mut Table<Client>,
        room: InputRoom,
        timing: &Timing,
    ) -> (Admission, Vec<LinkId>) {
        self.drop_finished(table);
        let mut available = room.available - self.renew_claims(now, table, room.available, timing);
        let (mut is_oldest, mut is_blocked, mut refused) = (true, false, Vec::new());
        let mut cost_of_write = 0;
        for input in &mut self.queue {
            let Some(client) = table.get_mut(input.link) else { continue };
            let size = client.connection.incoming();
            if is_silent(client, now, timing) {
                continue;
            }
            if input.admitted < size {
                let (claim, since) = (claim(client), *input.waits_since.get_or_insert(now));
                let kept = if is_oldest { 0 } else { room.kept_for_oldest };
                let fits = !is_blocked && claim + kept <= available && size <= room.size_max();
                if fits || planted(Mutant::AdmitsEveryRequest) {
                    available = available.saturating_sub(claim);
                    (input.admitted, input.waits_since) = (size, None);
                    // The client's silence counts from here: it was not read while it waited.
                    (client.input, client.client_info.heard) = (InputState::Admitted, now);
                } else if size > room.size_max() || since + timing.progress <= now {
                    client.input = InputState::Small;
                    refused.push(input.link);
                    continue;
                } else {
                    (input.admitted, client.input) = (0, InputState::Waiting);
                    is_blocked |= is_oldest;
                }
            }
            if std::mem::take(&mut is_oldest) && is_writing(client) {
                cost_of_write = cost_of_request(size as u64);
            }
        }
        refused.iter().for_each(|link| self.forget(*link));
        (Admission { is_waiting: is_blocked, cost_of_write }, refused)
    }

    /// Removes the requests that are complete. The next large one of the same client goes to the end of the queue.
    fn drop_finished(&mut self, table: &mut Table<Client>) {
        let mut next = Vec::new();
        self.queue.retain(|input| {
            let Some(client) = table.get_mut(input.link) else { return false };
            let is_large = client.connection.incoming() > self.small_max;
            if is_large && client.client_info.commands == input.commands {
                return true;
            }
            client.input = if is_large { InputState::Waiting } else { InputState::Small };
            next.extend(is_large.then(|| LargeInput::new(input.link, client)));
            false
        });
        self.queue.append(&mut next);
    }

    /// Returns the claims of the requests that stay admitted at their current size, which add up to at most
    /// `available`. The others need a new admission. A client that has stopped sending gets it after its next bytes.
    fn renew_claims(
        &mut self,
        now: Instant,
        table: &Table<Client>,
        available: u64,
        timing: &Timing,
    ) -> u64 {
        let mut claims = 0;
        for input in &mut self.queue {
            let Some(client) = table.get(input.link) else { continue };
            if is_silent(client, now, timing) || claims + claim(client) > available {
                input.admitted = 0;
            } else if input.admitted >= client.connection.incoming() {
                claims += claim(client);
            }
        }
        claims
    }
}

/// Returns the memory that a client's large request will need besides what has arrived.
fn claim(Client { connection, .. }: &Client) -> u64 {
    let arrived = connection.unparsed() + connection.multi.size();
    cost_of_request(connection.incoming() as u64).saturating_sub(arrived as u64)
}

/// Whether the client is sending a transaction, or a command that may write and that its user may call.
fn is_writing(Client { connection, .. }: &Client) -> bool {
    let may_call = |called: &Spec| match connection.login() {
        Login::Default => true,
        Login::Nobody => false,
        Login::User(user) => user.check(called, Args::NONE, connection.db_number()).is_ok(),
    };
    let called = resp::command_name(connection.tail.pending()).and_then(Spec::named);
    let writes = |called: &Spec| (called.may_write || called.runs_script()) && may_call(called);
    let Some(called) = called else { return connection.multi.is_open() };
    writes(called) || connection.multi.size() > connection.missing()
}

fn is_silent(client: &Client, now: Instant, timing: &Timing) -> bool {
    client.input == InputState::Admitted && client.client_info.heard + timing.request <= now
}
