//! The inputs of one run of a script.

use crate::command::script::Hash;
use base::proto::{Args, Style};

/// One run of a script.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    pub text: &'a [u8],
    /// The script's hash, if the client called the script by its hash.
    pub hash: Option<Hash>,
    pub keys: Args<'a>,
    pub arguments: Args<'a>,
    /// The reply style of the client.
    pub style: Style,
    pub read_only: bool,
    /// The error for writes that add data, if the client's node is short of memory or disk space and refuses them.
    pub shortage: Option<&'a str>,
}
