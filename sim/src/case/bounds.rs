//! Serialization of a node's limits and timing in a case file. The node's own types do not implement serde. The types
//! here mirror them, and the compiler checks that no field is missing.

use base::{
    limits::{Limits, OutputLimit, Timing},
    time::Millis,
};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(remote = "Millis")]
struct MillisShape(u64);

#[derive(Serialize, Deserialize)]
#[serde(remote = "Limits", default = "Limits::default")]
pub(super) struct LimitsShape {
    args_max: usize,
    line_size_max: usize,
    /// Not varied by cases.
    #[serde(skip)]
    line_dropped_max: usize,
    request_size_max: usize,
    /// Not varied by cases.
    #[serde(skip)]
    request_skipped_max: usize,
    output_pause: usize,
    /// Not varied by cases. The simulated nodes keep the default of 0, so they hold back no replies.
    #[serde(skip)]
    held_max: usize,
    requests_open_max: usize,
    /// Cases do not vary this limit or the next five.
    #[serde(skip)]
    bulk_size_max: usize,
    #[serde(skip)]
    reply_size_max: usize,
    #[serde(skip)]
    scripts_size_max: usize,
    #[serde(skip)]
    scripts_max: usize,
    #[serde(skip)]
    script_size_max: usize,
    #[serde(skip)]
    script_memory_max: usize,
    script_steps_max: u64,
    requests_max: usize,
    requests_size_max: usize,
    #[serde(with = "MillisShape")]
    output_stall: Millis,
    /// Cases do not vary this limit or the next one.
    #[serde(skip)]
    unread_replies: OutputLimit,
    #[serde(skip)]
    unread_messages: OutputLimit,
    buffers_total: usize,
    clients_max: usize,
    outbox_size_max: usize,
    link_output: usize,
    offer_size: usize,
    repair_span: u32,
    tombstones_size_max: u64,
    log_gathered_max: usize,
    /// Not varied by cases.
    #[serde(skip)]
    batch_keys_bits: usize,
    checkpoint_log_min: u64,
    #[serde(skip)]
    checkpoint_rest: Millis,
    checkpoint_pace_min: u64,
    checkpoint_slice: usize,
    entry_piece: usize,
    whole_value_max: usize,
    entries_window: u64,
    entries_kept: u64,
    entries_kept_for_snapshot: u64,
    log_read_size: usize,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Timing")]
pub(super) struct TimingShape {
    #[serde(with = "MillisShape")]
    heartbeat: Millis,
    #[serde(with = "MillisShape")]
    silence: Millis,
    #[serde(with = "MillisShape")]
    dial: Millis,
    #[serde(with = "MillisShape")]
    redial_min: Millis,
    #[serde(with = "MillisShape")]
    redial_max: Millis,
    #[serde(with = "MillisShape")]
    repair: Millis,
    #[serde(with = "MillisShape")]
    skew_tolerated: Millis,
    #[serde(with = "MillisShape")]
    skew_max: Millis,
    #[serde(with = "MillisShape")]
    request: Millis,
    #[serde(with = "MillisShape")]
    progress: Millis,
    #[serde(with = "MillisShape")]
    drain: Millis,
    /// These three follow from [`super::Config::leases`] when a node starts.
    #[serde(skip)]
    lease: Millis,
    #[serde(skip)]
    has_follower_leases: bool,
    #[serde(skip)]
    lease_max: Millis,
}
