//! What every member keeps when its cluster is one of several shards (`docs/protocol.md#shards`). This module knows
//! nothing of the links between shards: the node passes it incoming messages, and takes the outgoing ones.
//!
//! | module | what it owns |
//! |---|---|
//! | `state` | the committed shard state, and whether the log may have been rolled back |
//! | `rollback` | the reasons why a shard does not serve its slots |
//! | `logged_replies` | the replies to relayed writes, which are kept for a while |
//! | `transfer` | the messages between the two shards of a slot move |

pub(in crate::strong) mod logged_replies;
pub(in crate::strong) mod rollback;
pub(in crate::strong) mod state;
pub(in crate::strong) mod transfer;
