//! Writes the keys of the strong databases as an RDB file, in slices of bounded size and work.
//!
//! No value is copied except into the output. The encodings are those of DUMP.
//!
//! | module | what it owns |
//! |---|---|
//! | `key` | one key, in steps |
//! | `encoder` | a file: its version, its databases and its checksum |
//! | `writer` | a snapshot as such a file |

mod encoder;
mod key;
mod writer;

pub use crate::rdb::encode::Dialect;
pub use encoder::{FileOptions, Outline, RdbEncoder};
pub use key::KeyCursor;
pub use writer::RdbWriter;
