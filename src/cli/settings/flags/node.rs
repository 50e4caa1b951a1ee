//! The basic flags of a node: its port, peers, data directory and timeouts.

use std::path::PathBuf;

use base::{limits::Timing, members::MemberAddress, time::Millis};
use clap::{Args, ValueEnum};
use os::{DataOptions, config::Fsync};

#[derive(Debug, Args)]
pub(crate) struct NodeFlags {
    /// Listen on this port of localhost; with 0 the system picks one
    #[arg(value_parser = port)]
    pub(crate) port: u16,

    /// Read settings, including the port, from this TOML file, whose keys are the names of flags. SIGHUP reloads it
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// Form a cluster with these nodes; the list may contain this node [default: none]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    pub(crate) peers: Vec<String>,

    /// Join a running cluster through one of these nodes; start with an empty directory [default: none]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = MemberAddress::parse)]
    pub(crate) join: Vec<MemberAddress>,

    /// Keep this node's data in this directory [default: ./quorate-PORT]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,

    /// Choose when a write is durable and can be acknowledged
    #[arg(long, value_enum, value_name = "WHEN", default_value_t = FsyncFlag::Always)]
    fsync: FsyncFlag,

    /// Choose which databases are strong, unless the cluster has stored a value; auto is recommended
    #[arg(long, value_enum, value_name = "WHICH", default_value_t = StrongDatabases::Default)]
    strong_databases: StrongDatabases,

    /// Consider another node down after this many milliseconds of silence, 100 to 60000; five heartbeats are sent in
    /// that time
    #[arg(long, value_name = "MS", default_value_t = Timing::DEFAULT.silence.0)]
    #[arg(value_parser = clap::value_parser!(u64).range(SUSPECT_MS))]
    suspect_timeout: u64,

    /// Fail requests when a leader with a majority commits nothing for this many milliseconds, up to a day; it is
    /// raised to at least 1800, and to four times the suspect timeout
    #[arg(long, value_name = "MS", default_value_t = Timing::DEFAULT.progress.0)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=PROGRESS_MS_MAX))]
    progress_timeout: u64,

    /// Set damaged files aside, start with the intact data, and recover the rest from the peers
    #[arg(long, help_heading = FOR_ONE_START)]
    repair: bool,

    /// Allow disaster recovery: if too many nodes have lost writes, continue from what their disks have. The latest
    /// writes may be lost. Use it on the nodes that `quorate status` names
    #[arg(long = "cold-start", help_heading = FOR_ONE_START)]
    disaster_start: bool,

    /// Regain access after a lost password or wrong rules: give the default user all permissions again, on all nodes,
    /// with the password in --password-file. Other users are kept
    #[arg(long, help_heading = FOR_ONE_START)]
    pub(crate) reset_default_user: bool,
}

/// The heading of the flags that can't be set in a variable or the file.
pub(crate) const FOR_ONE_START: &str = "Recovery (flags only, for one start)";
const SUSPECT_MS: std::ops::RangeInclusive<u64> = Timing::SILENCE_MIN.0..=Timing::SILENCE_MAX.0;
/// A day.
const PROGRESS_MS_MAX: u64 = 24 * 3_600_000;

/// [`Fsync`] as a flag.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum FsyncFlag {
    /// When it is synced to disk: it survives a power failure
    Always,
    /// When it is written: it survives a crash of the node; synced about once a second
    Everysec,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum StrongDatabases {
    /// 0 and 3 to 15; database 1 has the level quorum, and database 2 eventual
    Default,
    /// 0 to 15, as Redis applications expect; SELECT quorum and SELECT eventual reach the other levels
    All,
    /// All for a new cluster; an existing one keeps what it has, and new members, shards and restores follow it
    Auto,
}

impl NodeFlags {
    /// Returns the data directory. `port` is the port that the node actually listens on.
    pub(crate) fn directory(&self, port: u16) -> PathBuf {
        self.data.clone().unwrap_or_else(|| PathBuf::from(format!("./quorate-{port}")))
    }

    pub(crate) fn data(&self, port: u16) -> DataOptions {
        let Self { repair, disaster_start, .. } = *self;
        DataOptions {
            path: self.directory(port),
            fsync: match self.fsync {
                FsyncFlag::Always => Fsync::Always,
                FsyncFlag::Everysec => Fsync::EverySec,
            },
            repair,
            disaster_start,
            strong_databases: match self.strong_databases {
                StrongDatabases::Default => node::StrongDatabases::Default,
                StrongDatabases::All => node::StrongDatabases::All,
                StrongDatabases::Auto => node::StrongDatabases::Auto,
            },
        }
    }

    pub(crate) fn timing(&self) -> Timing {
        let timing = Timing::with_silence(Millis(self.suspect_timeout)).unwrap_or_default();
        timing.with_progress(Millis(self.progress_timeout))
    }
}

/// Parses the port. The error also mentions commands, because a misspelled subcommand ends up here.
fn port(text: &str) -> Result<u16, String> {
    let number: u64 = text.parse().map_err(|_| "it is neither a command nor a port".to_owned())?;
    u16::try_from(number).map_err(|_| format!("{number} is not in 0..=65535"))
}
