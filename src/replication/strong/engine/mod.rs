//! The [`Engine`](state::Engine), which passes inputs to the other parts, and work between them.
//!
//! | module | methods for |
//! |---|---|
//! | `state` | startup, the end of a turn, the disk, and status |
//! | `requests` | clients, running batches, and the memory for both |
//! | `messages` | other members, and other shards |

pub(crate) mod messages;
mod requests;
pub(crate) mod state;
