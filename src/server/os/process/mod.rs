//! What the system gives this process, and expects of it: clocks, memory, open files, signals and systemd.

pub(crate) mod clock;
pub(crate) mod freeze;
pub(crate) mod in_memory;
pub(crate) mod limits;
pub(crate) mod memory;
pub(crate) mod open_files;
pub(crate) mod resident;
pub(crate) mod service;
pub(crate) mod stop;
pub(crate) mod transfers;
