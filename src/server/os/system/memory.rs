//! What the system reports about the memory of a machine or a control group.

/// A lower limit is taken for a mistake, because no node can run in it.
#[cfg(target_os = "linux")]
pub(super) const LIMIT_MIN: u64 = 8 << 20;

/// The bytes that the kernel can't reclaim without swapping. The page cache is not among them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Used {
    pub(crate) total: u64,
    /// The part of `total` that is shared memory, such as the files of a tmpfs.
    pub(crate) shared: u64,
    /// The part of `total` that is in the buffers of sockets, where that is known.
    pub(crate) sockets: u64,
}
