//! Clusters of real processes on real sockets.
//!
//! Each test waits for conditions with a limit, never for a fixed time. A process is ended by its
//! id when its guard is dropped. Tests that need a tool which is not installed print a line and
//! skip it; other tests cover the same behaviour without the tool.

mod acl_files;
mod addresses;
mod admission;
mod audit;
mod backups;
mod certificates;
mod cli;
mod cli_modes;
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
mod fields_and_libraries;
mod file_modes;
mod fleet;
mod formats;
mod full_disk;
mod health;
mod history;
mod import_sources;
mod imports;
mod large_replies;
mod leases;
mod ledger;
mod like_redis;
mod lines;
mod logins;
mod lua;
mod messages;
mod minio;
mod misread;
mod module_data;
mod monitoring;
mod newer_sources;
mod nightly;
mod node_address;
mod pages;
mod partial_restores;
mod rdb_files;
mod recorded;
mod redis_crate;
mod redis_server;
mod replicas;
mod s3_client;
mod s3_mock;
mod same_settings;
mod script;
mod sentinel;
mod server;
mod settings;
mod shard_backups;
mod shards_page;
mod shorter;
#[path = "../support/skip.rs"]
mod skip;
mod slow;
#[cfg(target_os = "linux")]
mod spill;
mod staging;
mod stop;
mod strong;
mod strong_databases;
mod tools;
mod traffic;
mod transactions;
mod unix_socket;
mod url_databases;
mod usability;
mod user_backups;
mod weaker_databases;
