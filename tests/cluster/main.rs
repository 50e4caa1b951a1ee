//! Clusters of real processes on real sockets.
//!
//! Each test waits for conditions with a limit, never for a fixed time. A process is ended by its
//! id when its guard is dropped. Tests that need a tool which is not installed print a line and
//! skip it; other tests cover the same behaviour without the tool.

mod absences;
mod addresses;
mod admission;
mod backups;
mod certificates;
mod cli;
mod cluster_port;
mod collections;
mod common;
mod containers;
mod copies;
mod crash;
mod crowd;
mod damage;
mod demo;
mod differential;
mod directory;
mod encrypted;
mod encrypted_shards;
mod failover;
mod file_modes;
mod fleet;
mod formats;
mod frozen;
mod full_disk;
mod health;
mod hostile;
mod identity;
mod import_sources;
mod imports;
mod laggards;
mod large_replies;
mod ledger;
mod lines;
mod logins;
mod lua;
mod members;
mod messages;
mod misread;
mod monitoring;
mod nightly;
mod pages;
mod program;
mod redis_crate;
mod replicas;
mod script;
mod sentinel;
mod server;
mod settings;
mod shard_backups;
mod shards_page;
mod shorter;
mod starts;
mod stop;
mod strong;
mod strong_databases;
mod tools;
mod traffic;
mod transactions;
mod upgrade;
mod url_databases;
mod usability;
