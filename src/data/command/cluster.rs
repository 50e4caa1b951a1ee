//! CLUSTER and ASKING. Their meaning depends on the port that the client connected to, so the command table only
//! recognizes them, and their arguments are parsed here.

use super::{
    error::CommandError::{self, Fixed},
    failover::check_cluster_options,
    parse::word,
    request::{Ask, Command},
    spec::{Parsed, Spec},
};
use base::{
    proto::{Args, integer},
    slot::Slot,
};

const OFF: &str = "ERR This instance has cluster support disabled";
const NO_SLOT: &str = "ERR Invalid slot";
const NO_SLOT_OR_COUNT: &str = "ERR Invalid slot or number of keys";

/// The unsupported subcommands that administer Redis Cluster. Each entry has space-separated names and the end of an
/// error message that names the alternative.
const ADMINISTRATIVE: [(&str, &str); 4] = [
    (
        "forget meet replicate reset",
        " is not supported: nodes come and go by `quorate members`, or with --join",
    ),
    (
        "addslots addslotsrange delslots delslotsrange flushslots migration setslot syncslots",
        " is not supported: the cluster assigns its slots by itself",
    ),
    (
        "bumpepoch count-failure-reports set-config-epoch",
        " is not supported: the nodes elect their leader by themselves, and CLUSTER FAILOVER moves the leadership",
    ),
    ("saveconfig", " is not supported: the members are stored with the data"),
];

/// A request on the cluster port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterAsk<'a> {
    /// ASKING, which has no effect because no slot is ever served by two shards.
    Asking,
    CountKeysInSlot(Slot),
    Failover,
    /// GETKEYSINSLOT, with the slot and the maximum number of keys to return.
    GetKeysInSlot(Slot, usize),
    Help,
    Info,
    KeySlot(&'a [u8]),
    Links,
    MyId,
    MyShardId,
    Nodes,
    /// REPLICAS or SLAVES of the node with this ID.
    Replicas(&'a [u8]),
    Shards,
    Slots,
}

impl<'a> ClusterAsk<'a> {
    /// Parses the `args` of an [`Ask::Cluster`]. `slots` is the number of slots in the cluster.
    ///
    /// # Errors
    /// If a slot or a count is out of range, or an option is unknown.
    pub fn parse(args: Args<'a>, slots: u32) -> Result<Self, CommandError<'a>> {
        let number = |at| integer(word(args, at)).and_then(|number| usize::try_from(number).ok());
        let slot = || number(2).filter(|slot| *slot < slots as usize).map(|slot| Slot(slot as u32));
        Ok(match Spec::of(args)?.name {
            "asking" => Self::Asking,
            "cluster|countkeysinslot" => Self::CountKeysInSlot(slot().ok_or(Fixed(NO_SLOT))?),
            "cluster|failover" => check_cluster_options(args.from(2)).map(|()| Self::Failover)?,
            "cluster|getkeysinslot" => {
                let (slot, count) = slot().zip(number(3)).ok_or(Fixed(NO_SLOT_OR_COUNT))?;
                Self::GetKeysInSlot(slot, count)
            }
            "cluster|help" => Self::Help,
            "cluster|info" => Self::Info,
            "cluster|keyslot" => Self::KeySlot(word(args, 2)),
            "cluster|links" => Self::Links,
            "cluster|myid" => Self::MyId,
            "cluster|myshardid" => Self::MyShardId,
            "cluster|nodes" => Self::Nodes,
            "cluster|replicas" | "cluster|slaves" => Self::Replicas(word(args, 2)),
            "cluster|shards" => Self::Shards,
            "cluster|slots" => Self::Slots,
            _ => return Err(CommandError::UnknownCommand { args }),
        })
    }
}

/// The parser that the command table uses for CLUSTER and ASKING. It passes the arguments on unparsed.
pub(super) const fn ask<'a>(_: &'static Spec, args: Args<'a>) -> Parsed<'a> {
    Ok(Command::Ask(Ask::Cluster(args)))
}

/// Returns the error for an [`Ask::Cluster`] that did not arrive on the cluster port. The common subcommands, which
/// clients probe with, report that cluster support is disabled. The rest are reported as unknown.
#[must_use]
pub fn off(args: Args<'_>) -> CommandError<'_> {
    match Spec::of(args).map(|spec| spec.name) {
        Ok("asking") => CommandError::UnknownCommand { args },
        Ok("cluster|myshardid" | "cluster|replicas" | "cluster|slaves") => {
            CommandError::UnknownSubcommand { command: "CLUSTER", subcommand: word(args, 1) }
        }
        Ok(_) | Err(_) => Fixed(OFF),
    }
}

/// Adjusts an error for the cluster port: for an administrative subcommand of Redis Cluster, the message says what to
/// do instead. Other errors are returned unchanged.
#[must_use]
pub fn explained(error: CommandError<'_>) -> CommandError<'_> {
    let CommandError::UnknownSubcommand { command: "CLUSTER", subcommand } = error else {
        return error;
    };
    let is_it = |name: &str| subcommand.eq_ignore_ascii_case(name.as_bytes());
    let found = ADMINISTRATIVE.iter().find(|(names, _)| names.split(' ').any(is_it));
    found.map_or(error, |(_, instead)| CommandError::Word("ERR CLUSTER ", subcommand, instead))
}
