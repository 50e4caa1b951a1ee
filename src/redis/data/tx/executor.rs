//! Runs the functions of commands on a weaker database.
//!
//! These databases have no atomic requests. A command uses them through [operations](crate::command::op), each of which
//! reads, sets or deletes one key. Any other access to a key means that the command reads before it writes, and needs a
//! strong database.

use std::hash::{Hash, Hasher};

use super::access::{Mode, Options, Performed, RecordAccess, Records, Stop, Tx};
use crate::{
    command::{
        CommandError, Eval, Spec,
        spec::{Function, Group, Run},
    },
    store::strong::Tables,
};
use base::{
    limits::RequestLimits,
    proto::{Args, reply::ReplyWriter},
    record::VALUE_SIZE_MAX,
    rng::Rng,
};

const BETWEEN_DATABASES: &str = crate::use_strong!("ERR this needs two strong databases; ");
const PUBSUB_NEEDS_STRONG: &str =
    crate::use_strong!("ERR a transaction with PUBLISH or PUBSUB needs a strong database; ");
const FUNCTION_NEEDS_STRONG: &str =
    crate::use_strong!("ERR a transaction with FUNCTION needs a strong database; ");
const NOT_IN_TRANSACTION: &str = "ERR Command not allowed inside a transaction";

/// Runs commands on a weaker database.
#[derive(Clone, Debug, Default)]
pub struct RecordExecutor {
    /// The strong tables and the random numbers that each [`Tx`] needs. No command of these databases uses them, so
    /// the tables stay empty. Both are created for the first command.
    unused: Option<Box<(Tables, Rng)>>,
}

/// Hashes nothing, because an executor keeps no state between commands.
impl Hash for RecordExecutor {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl RecordExecutor {
    /// Runs a command on named keys, or one without keys that a transaction may contain. `wall_ms` is the current time.
    ///
    /// # Errors
    /// If the arguments are invalid, or the command needs a strong database. Then no operation was performed and no
    /// reply was written.
    #[inline(always)]
    pub fn run<'a>(
        &mut self,
        records: &mut dyn Records,
        wall_ms: u64,
        called: &'static Spec,
        args: Args<'a>,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<Performed, CommandError<'a>> {
        let function = function_of(called, args)?;
        let (tables, rng) =
            &mut **self.unused.get_or_insert_with(|| Box::new((Tables::new(1, 0), Rng::new(0))));
        let limits = RequestLimits { value_size_max: VALUE_SIZE_MAX, ..RequestLimits::DEFAULT };
        let options = Options { limits, ..Options::new(Mode::Leaderless, wall_ms) };
        let (mut changes, mut performed) = (Vec::new(), Performed::default());
        let mut tx = Tx::new(tables, &mut changes, rng, options);
        if called.is_leaderless {
            tx.records = Some(RecordAccess { records, performed: &mut performed });
        }
        let start = reply.mark();
        let outcome = function(&mut tx, args, reply);
        if tx.request.stop_reason() == Some(Stop::NeedsStrong) {
            reply.rewind(start);
            return Err(CommandError::NeedsStrong { name: called.title() });
        }
        outcome.map(|()| performed).map_err(|error| match error {
            CommandError::ValueSize { size, .. } => CommandError::WeakValueSize { size },
            other => other,
        })
    }
}

/// Returns the function of a command, unless the command is refused whatever the function would do.
#[inline]
fn function_of<'a>(called: &'static Spec, args: Args<'a>) -> Result<Function, CommandError<'a>> {
    match called.run {
        Run::Function(function) if called.is_leaderless => Ok(function),
        _ if called.needs_types => Err(CommandError::StringsOnly),
        _ if matches!(called.name, "move" | "swapdb") => {
            Err(CommandError::Fixed(BETWEEN_DATABASES))
        }
        _ if called.is_about_messages => Err(CommandError::Fixed(PUBSUB_NEEDS_STRONG)),
        // The function checks the arguments before it finds that it needs a strong database.
        Run::Function(function) if called.group == Group::Data => Ok(function),
        Run::Inside(function) => Ok(function),
        Run::Libraries => Err(CommandError::Fixed(FUNCTION_NEEDS_STRONG)),
        Run::Script => {
            let name = if called.calls_function() { "FCALL" } else { "EVAL" };
            Eval::parse(called, args).and(Err(CommandError::NeedsStrong { name }))
        }
        Run::Batch | Run::Function(_) | Run::Never => Err(CommandError::Fixed(NOT_IN_TRANSACTION)),
    }
}

#[cfg(test)]
mod tests;
