//! What a script is run with.

use crate::command::script::Hash;
use base::proto::{Args, Style};

/// One run of a script.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    pub text: &'a [u8],
    /// If the client has named the script by it.
    pub hash: Option<Hash>,
    pub keys: Args<'a>,
    pub arguments: Args<'a>,
    /// Of the client.
    pub style: Style,
    pub read_only: bool,
    /// The error for writes that add data, if the client's node refuses them.
    pub shortage: Option<&'a str>,
}
