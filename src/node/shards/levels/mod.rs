//! Databases 1 and 2 with several shards (`docs/protocol.md#databases-1-and-2-with-shards`).
//!
//! Any member of the shard that owns a slot serves it, without a leader. Other nodes relay to the member at the other
//! end of their link. Only a slot move needs the leaders, and it needs all members too.
//!
//! | module | what it owns |
//! |---|---|
//! | `gate` | which slots this node serves |
//! | `bench` | nothing: it borrows the other parts of the node |
//! | `message` | the wire messages |
//! | `lines` | access to the links between shards |
//! | `errands` | the requests of this node's clients that are not executed at once |
//! | `whole` | one such request on all keys |
//! | `hosting` | the operations that this node executes for such requests, its own or those of other nodes |
//! | `walk` | an incremental scan of all records in some slots |
//! | `witness` | the digest of moving slots that a member sends to its leader |
//! | `shown` | the digests that the leader has received |
//! | `giving`, `taking` | one attempt to move slots, at the sending and at the receiving leader |
//! | `mover` | when a leader starts and ends attempts, and the deletion of leftover keys |
//! | `state` | all of these together |

mod bench;
mod errands;
mod gate;
mod giving;
mod hosting;
mod lines;
mod message;
mod mover;
mod shown;
mod state;
mod taking;
mod walk;
mod whole;
mod witness;

pub(crate) use bench::Bench;
pub(super) use message::{Answer, Mail, Question};
pub(crate) use state::Levels;
pub(crate) use whole::Whole;
