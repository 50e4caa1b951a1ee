//! Parsed requests for scripts and subscriptions.

use crate::messages::Topic;
use base::proto::Args;

/// EVAL, EVALSHA, FCALL and their read-only forms.
#[derive(Clone, Copy, Debug)]
pub struct Eval<'a> {
    pub script: Script<'a>,
    /// KEYS followed by ARGV.
    pub(super) operands: Args<'a>,
    pub(super) key_count: usize,
    pub read_only: bool,
}

impl<'a> Eval<'a> {
    /// Returns KEYS and ARGV.
    #[must_use]
    pub fn operands(&self) -> (Args<'a>, Args<'a>) {
        (self.operands.first(self.key_count), self.operands.from(self.key_count))
    }
}

/// What EVAL, EVALSHA or FCALL runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Script<'a> {
    /// The name of a function.
    Function(&'a [u8]),
    /// The script's SHA-1 in hexadecimal.
    Hash(&'a [u8]),
    Text(&'a [u8]),
}

/// SUBSCRIBE, UNSUBSCRIBE, and their variants for patterns and shard channels.
#[derive(Clone, Copy, Debug)]
pub struct Subscribe<'a> {
    pub topic: Topic,
    pub is_on: bool,
    /// The channels or patterns. Unsubscribing without any ends all subscriptions of this kind.
    pub names: Args<'a>,
}
