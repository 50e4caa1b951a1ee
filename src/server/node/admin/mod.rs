//! Reports for operators: INFO, STATUS, metrics, HTTP pages, and the diagnosis of problems. They only read the node.

mod can_stop;
pub(crate) mod cluster_problems;
pub(crate) mod diagnosis;
mod horizon;
mod indexes;
pub(crate) mod info;
mod keyspace;
pub(crate) mod latency_doctor;
mod leader;
mod member_memory;
pub(crate) mod memory;
mod metrics;
pub(crate) mod observation;
mod old_numbers;
pub(crate) mod overview;
pub(crate) mod pages;
pub(crate) mod script_info;
mod shards;
mod spill;
pub(crate) mod status;
