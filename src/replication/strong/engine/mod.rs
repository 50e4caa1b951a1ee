//! The [`Engine`](state::Engine), which passes inputs to the other parts, and work between them.
//!
//! | module | methods for |
//! |---|---|
//! | `state` | startup, the end of a turn, the disk, and status |
//! | `requests` | clients, and running batches |
//! | `messages` | other members, and other shards |
//! | `memory` | the memory that it holds, and may hold |

mod memory;
pub(crate) mod messages;
mod requests;
pub(crate) mod state;
