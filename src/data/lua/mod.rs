//! Runs scripts in Lua 5.1, sandboxed as in Redis (`docs/scripts.md`).
//!
//! [`Engine::run`] gets a script with its keys and arguments, and what carries out its
//! commands. Leaders, versions and replication are the caller's business.
//!
//! The interpreter belongs to the thread, for a node can be copied and sent to another thread, and an
//! interpreter can't. It is only a cache: all that scripts share is read-only, and they see neither
//! addresses nor the garbage collector. The one exception is the order in which `pairs` visits a
//! table that has tables or functions as keys.

use std::hash::{Hash, Hasher};

use crate::{
    acl::{Denial, User},
    command::{Spec, op::Answer, script},
    crossings::Crossings,
};
use base::{limits::Limits, proto::reply::error_code, time::Millis};

mod budget;
mod call;
mod commands;
mod interpreter;
mod library;
mod native;
mod reply;
mod source;
mod tally;

use budget::Budget;
pub use budget::CpuClock;
pub use call::Call;
use commands::Session;
pub use commands::{Commands, abort, charge};
pub use tally::FailedCall;
use tally::Tally;

/// Denials that are kept for ACL LOG in one turn.
const DENIALS_MAX: usize = 16;

/// What a node keeps between scripts.
#[derive(Clone, Debug)]
pub struct Engine {
    budget: Budget,
    denials: Vec<Denial>,
    tally: Tally,
    /// The scripts and transactions that have needed several slots.
    pub crossings: Crossings,
}

/// Between turns it has nothing that matters.
impl Hash for Engine {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Engine {
    /// `time_max` has no effect without [`Engine::set_clock`].
    #[must_use]
    pub const fn new(limits: &Limits, time_max: Millis) -> Self {
        Self {
            budget: Budget::new(limits, time_max),
            denials: Vec::new(),
            tally: Tally::new(),
            crossings: Crossings::new(),
        }
    }

    pub const fn set_clock(&mut self, clock: CpuClock) {
        self.budget.clock = Some(clock);
    }

    /// The scripts that follow share one budget, as those of a transaction do.
    pub const fn begin_request(&mut self) {
        self.budget.begin_request();
    }

    /// Adds the commands that have failed in these scripts. Without a list none of their commands counts.
    #[inline]
    pub fn end_request(&mut self, failures: Option<&mut Vec<FailedCall>>) {
        self.tally.end_request(failures);
    }

    /// The commands that scripts have called with success, since the last call.
    pub fn take_calls(&mut self) -> impl Iterator<Item = &'static Spec> {
        self.tally.take_succeeded()
    }

    /// Whether scripts have had their share of this turn.
    #[must_use]
    pub const fn is_busy(&self) -> bool {
        self.budget.is_turn_spent()
    }

    /// Returns what the scripts of the turn were not permitted to do.
    pub fn end_turn(&mut self) -> Vec<Denial> {
        self.budget.end_turn();
        drop(self.take_calls());
        std::mem::take(&mut self.denials)
    }

    /// Compiles a script, and returns its SHA-1.
    ///
    /// # Errors
    /// If it is not Lua, or too large.
    pub fn compile(&mut self, text: &[u8]) -> Result<script::Hash, String> {
        interpreter::with(&mut self.budget, |lua| Ok(lua.compile(text, None)?.hash))
    }

    /// The scripts that follow get the large budget of long work, or the usual one again.
    pub const fn set_long(&mut self, is_long: bool) {
        self.budget.set_long(is_long);
    }

    #[must_use]
    pub const fn is_long(&self) -> bool {
        self.budget.is_long
    }

    /// Whether the scripts of this request have used up their steps or their time.
    #[must_use]
    pub const fn is_spent(&self) -> bool {
        self.budget.exceeded().is_some()
    }

    /// Runs a script as this user, or as one who may do everything.
    ///
    /// # Errors
    /// If it fails. The caller must discard what it has written.
    pub fn run(
        &mut self,
        call: &Call<'_>,
        user: Option<&User>,
        commands: &mut dyn Commands,
    ) -> Result<Answer<'static>, Answer<'static>> {
        let result = interpreter::with(&mut self.budget, |lua| {
            let compiled = lua.compile(call.text, call.hash.as_ref())?;
            let call = compiled.flags.applied_to(*call)?;
            lua.run(
                &compiled,
                &call,
                &mut Session::new(&call, commands, user, (&mut self.denials, &mut self.tally)),
            )
        });
        let is_error = match &result {
            Ok(Answer::Written(reply)) => error_code(reply, call.style).is_some(),
            other => other.is_err(),
        };
        if is_error {
            self.tally.on_error_reply();
        }
        result.map_err(|error| reply::error(error, call.style))
    }
}
