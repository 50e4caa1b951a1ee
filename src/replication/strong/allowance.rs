//! The memory that the node allows the strong databases at the moment.

/// Sizes are in bytes, and apply where they are below the fixed limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Allowance {
    /// Entries that are uncommitted or not on this node's disk, at which a leader runs no more writes. Also the
    /// replies and changes of one turn, and the parts of a snapshot on their way to one follower.
    pub unsettled: u64,
    /// Entries that stay in memory for a member that lacks them, and for one that was sent a snapshot.
    pub kept: u64,
    pub kept_for_snapshot: u64,
    /// The forwarded requests of which a leader has received only a part, and those that wait to be run.
    pub received: u64,
    /// The entries on their way to one follower.
    pub window: u64,
    /// What a read may allocate, while unread replies take much of the memory. A read that needs more waits.
    pub read_work_max: Option<usize>,
    /// The most that the leader lets a request allocate for the copies of its arguments, if less is free.
    pub copies_max: usize,
    /// Whether no key may change, because snapshots hold too many old values.
    pub holds_writes: bool,
    /// Whether no request starts, because too many replies wait for a majority or for a link.
    pub holds_attempts: bool,
}

/// Returns the most memory that a write of `size` bytes needs: for the input, the request, the entry and the data.
#[must_use]
pub const fn cost_of_request(size: u64) -> u64 {
    size * 9 / 2
}

impl Allowance {
    /// Returns what the leader lets requests of `size` bytes allocate, if `free` bytes are free.
    ///
    /// Their copies had room when they were admitted, but other members may have admitted requests into the same
    /// memory. They can't wait here, because they hold memory until they have run. So they may take more than is free.
    #[inline]
    #[must_use]
    pub fn work_max_for(&self, size: usize, free: usize) -> usize {
        let copies = cost_of_request(size as u64) as usize - size;
        free.max(copies.min(self.copies_max))
    }
}

impl Default for Allowance {
    fn default() -> Self {
        Self {
            unsettled: u64::MAX,
            kept: u64::MAX,
            kept_for_snapshot: u64::MAX,
            received: u64::MAX,
            window: u64::MAX,
            read_work_max: None,
            copies_max: 0,
            holds_writes: false,
            holds_attempts: false,
        }
    }
}
