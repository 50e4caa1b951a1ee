//! What the log does for Pub/Sub and client-side caching (`docs/internals/pubsub.md#pubsub-in-the-log`).
//!
//! | module | what it owns |
//! |---|---|
//! | `subscriptions` | the subscriber counts of each member |
//! | `events` | the committed entries for this node's subscribers and caching clients |
//! | `backlog` | recent messages, which all members keep for subscribers at other shards |
//! | `tracked`, `notices` | the keys that clients at other shards have cached; the messages about them |
//! | `served` | which changes in a log make cached values stale |

pub(crate) mod backlog;
pub(crate) mod events;
pub(crate) mod notices;
pub(crate) mod served;
pub(crate) mod subscriptions;
pub(crate) mod tracked;
