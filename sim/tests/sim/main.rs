//! Tests of the simulators and of the exhaustive search.

mod cases;
mod determinism;
mod docs;
mod explore;
mod following;
mod kills;
mod page;
mod shards;
mod standby;
mod torn;
