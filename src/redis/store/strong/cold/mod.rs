//! The cold values of the strong databases (`docs/internals/spilling.md`).
//!
//! Keys stay in memory. A string or a small collection spills as a whole record, and leaves a *stub*. A larger tree
//! spills leaf by leaf (`sequence::cold`), and its record stays as it is. Moving a value changes neither its version
//! nor the size that it counts with (D2).
//!
//! | module | what it owns |
//! |---|---|
//! | `stub` | the encoding of a stub |
//! | `pages` | the pages of records that a database or a snapshot holds |
//! | `write_order` | the order in which keys were written |
//! | `balancer` | choosing what is spilled |

mod balancer;
mod pages;
mod stub;
mod write_order;

pub(super) use balancer::{Balancer, Round};
pub(super) use pages::{ColdRecord, MarkedPages, RecordPages};
pub(super) use stub::{Stub, is_stub};

#[cfg(test)]
mod tests;
