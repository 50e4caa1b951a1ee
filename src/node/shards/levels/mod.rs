//! Databases 1 and 2 with several shards (`docs/protocol.md#databases-1-and-2-with-shards`).
//!
//! Any member of the shard that has a slot serves it, without a leader. Other nodes relay to the member at the other
//! end of their link. Only a move needs the leaders, and it needs all members too.
//!
//! | module | what it owns |
//! |---|---|
//! | `gate` | which slots this node serves |
//! | `bench` | nothing: it lends the other parts of the node |
//! | `message` | what is said on the links |
//! | `lines` | what a node may send on its links, and what comes on them |
//! | `errands` | the requests of this node's clients that are not carried out at once |
//! | `whole` | one such request on all keys |
//! | `hosting` | the operations that this node carries out for errands, its own or those of others |
//! | `walk` | a look at all records of some slots, in slices |
//! | `witness` | what a member tells its leader of slots that move |
//! | `shown` | what that leader has been told |
//! | `giving`, `taking` | one attempt to move slots, at either leader |
//! | `mover` | when a leader begins and ends these, and the keys that are left over |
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
