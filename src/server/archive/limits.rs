//! The sizes of objects, and the times between requests.
//!
//! Stores charge for each request, so these times decide what an archive costs (`docs/reference/archive.md#cost`).

use base::time::Millis;

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The size at which an object is ended.
    pub object_size: usize,
    /// How often new entries are uploaded.
    pub upload_every: Millis,
    /// How long after the last upload the leader records that the archive is complete.
    pub idle_every: Millis,
    /// How often each member checks the archive while the log grows.
    pub check_every: Millis,
    /// A log below this size is not worth a checkpoint.
    pub log_size_min: u64,
    /// More checkpoints are thinned out, because readers fetch the start of each.
    pub checkpoints_max: usize,
}

impl Limits {
    /// Returns the limits for a value of `archive-interval`.
    pub const fn new(upload_every: Millis) -> Self {
        Self {
            object_size: 8 * 1024 * 1024,
            upload_every,
            idle_every: Millis(3000),
            check_every: Millis(10 * upload_every.0),
            log_size_min: 128 * 1024 * 1024,
            checkpoints_max: 48,
        }
    }

    /// An archive that lags this much is a problem, even if no request has failed. The default is 10 seconds.
    pub const fn lag_max(&self) -> Millis {
        Millis(2 * self.upload_every.0 + 8000)
    }

    /// How long a replaced manifest stays, so that a reader whose listing is slow still finds one: 9 seconds.
    pub(crate) const fn deletion_delay(&self) -> Millis {
        Millis(3 * self.idle_every.0)
    }

    /// How often the leader of an idle cluster records that the archive is still complete: every 90 seconds.
    pub(crate) const fn heartbeat_every(&self) -> Millis {
        Millis(30 * self.idle_every.0)
    }

    /// How often the other members of an idle cluster check the archive, and its spare is renewed: every 10 minutes.
    pub(crate) fn idle_check_every(&self) -> Millis {
        Millis(200 * self.idle_every.0).max(self.check_every)
    }

    /// How often the spare is renewed while the log grows: by default every 30 seconds. Some stores keep only 10,000
    /// versions of a name, and a lifecycle rule may need two days to remove one.
    pub(crate) const fn spare_every(&self) -> Millis {
        Millis(3 * self.check_every.0)
    }
}
