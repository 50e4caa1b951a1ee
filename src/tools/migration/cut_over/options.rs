//! The flags of `--cut-over`.

use std::time::Duration;

/// The options of `--cut-over`. Each field has the meaning of the flag of that name.
pub struct CutOverOptions {
    pub max_pause: Option<Duration>,
    pub stop_all_databases: bool,
    pub skip_levels: bool,
}
