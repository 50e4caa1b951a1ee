//! What every member keeps when its cluster is one of several shards (`docs/internals/shards.md#slot-ownership`). The
//! crate knows nothing of the links between shards: the node passes it incoming messages, and takes the outgoing ones.
//!
//! | module | what it owns |
//! |---|---|
//! | `state` | the committed shard state, and whether the log may have been rolled back |
//! | `lost_state` | what keeps a shard closed whose log has lost the shard state |
//! | `rollback` | the reasons why a shard does not serve its slots |
//! | `logged_replies` | the replies to relayed writes, which are kept for a while |
//! | `transfer` | the messages between the two shards of a slot move |

pub(crate) mod logged_replies;
pub(crate) mod lost_state;
pub(crate) mod rollback;
pub(crate) mod state;
pub(crate) mod transfer;
