//! Error messages that several commands share, with Redis' wording.

pub const NOT_A_FLOAT: &str = "ERR value is not a valid float";
pub const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
pub(in crate::command) const TOO_LONG: &str =
    "ERR string exceeds maximum allowed size (proto-max-bulk-len)";
pub(in crate::command) const OVERFLOW: &str = "ERR increment or decrement would overflow";
