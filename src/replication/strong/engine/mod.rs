//! The [`Engine`](state::Engine), which passes inputs to the other parts, and work between them.
//!
//! | module | methods for |
//! |---|---|
//! | `state` | startup, the parts, and the order of a turn |
//! | `requests` | starting attempts, and the memory that requests hold |
//! | `messages` | other members |

pub(crate) mod messages;
mod requests;
pub(crate) mod state;
