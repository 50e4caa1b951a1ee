//! The flags of `quorate verify`.

use std::path::PathBuf;

use backups::Verify;
use base::members::ClusterIdentity;
use clap::Args;
use tool::Failure;

const EXAMPLES: &str = "\
Examples:
  quorate verify ./quorate-9000
  quorate verify monday.backup
  quorate verify s3://bucket/prod

With exit code 0 the data is intact. With exit code 2 it is damaged, or there is no data. The node
may be running. Damage is listed with its file and offset. A member of a cluster repairs it at its
next start; a single node needs --repair.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct VerifyFlags {
    /// Check this data directory, backup or archive, also in S3; - is standard input
    #[arg(value_name = "DIR|FILE")]
    path: PathBuf,

    /// Choose one of several clusters in an archive
    #[arg(long, value_name = "ID", value_parser = super::restore::cluster)]
    cluster: Option<ClusterIdentity>,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl VerifyFlags {
    pub(crate) fn run(self) -> Result<(), Failure> {
        Verify { path: self.path, cluster: self.cluster, json: self.json }.run()
    }
}
