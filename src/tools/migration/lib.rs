//! Moves data from Redis, Valkey or another cluster into a cluster, and checks the result.
//!
//! [`Import`] and [`Compare`] are structs of options, whose `run` does the work and prints the result.
//!
//! | folder | does | rules in `docs/reference` |
//! |---|---|---|
//! | `import` | copies an RDB file or a running server once, or starts one of the next two | `moving.md` |
//! | `follow` | writes what a replica of the source, its events or its files give | `moving.md` |
//! | `cut_over` | stops the source's writes, and opens the target | `moving.md` |
//! | `standby` | runs those two for a standby, and changes the roles of clusters | `standby.md` |
//! | `compare` | compares two running servers | `moving.md` |
//! | `differences` | finds the parts in which keys differ, for `compare` and `follow` | |
//!
//! The single files are what these share: the keys, state, users and cluster of a source, and the list of what is left
//! out. [`redis_names`] says what replaces a setting of Redis.

mod append_only_file;
mod cluster;
mod compare;
mod cut_over;
mod differences;
mod follow;
mod import;
mod indexes;
mod left_out;
pub mod redis_names;
mod scan;
mod source_state;
mod standby;
mod users;

pub use compare::Compare;
pub use cut_over::options::CutOverOptions;
pub use follow::{
    Observer,
    files::RedisFiles,
    files_target::{ImportMemory, Loaded},
    source::SentinelAccess,
};
pub use import::Import;
pub use standby::{Demote, Feeder, LoginWatch, Promote};
