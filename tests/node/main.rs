//! Real nodes on a network and on logs in memory. `tests/cluster` has the tests with processes.

mod access;
mod bounded;
mod cluster_port;
mod dialogues;
mod direct;
mod eviction;
mod full_log;
mod leading;
mod load;
mod long_reads;
mod long_work;
mod lua;
mod messages;
mod pipelines;
mod queued;
mod quorum;
mod scripts;
mod seeds;
mod sentinel;
mod shard_messages;
mod sharded_levels;
mod shards;
mod shared_users;
mod three;
mod tracking;
mod waiting;
