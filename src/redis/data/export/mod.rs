//! Writes the keys of the strong databases as an RDB file, in slices of bounded size and work.
//!
//! The encodings are those of DUMP, and no value is copied except into the output. A compressed file has ziplists
//! too, as Redis' files do, and copies up to 1 MiB at a time.
//!
//! | module | what it owns |
//! |---|---|
//! | `window` | one step within a slice, and compression |
//! | `key` | one key, in steps |
//! | `encoder` | a file: its version, its databases and its checksum |
//! | `writer` | a snapshot as such a file |

mod encoder;
mod key;
mod window;
mod writer;

pub use encoder::{FileOptions, Misfit, Outline, RdbEncoder};
pub use key::KeyCursor;
pub use writer::RdbWriter;
