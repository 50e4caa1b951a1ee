//! The command line, one file per subcommand. A port in place of a subcommand runs a node ([`serve`]).
//!
//! Results go to stdout, errors and logs to stderr. A separate thread writes the logs; it drops lines rather than make
//! a node wait.

mod arguments;
mod backup;
mod backup_file;
mod backup_from;
mod backup_output;
mod backup_shards;
mod bench;
mod can_stop;
mod check;
mod cluster_flags;
mod completions;
mod demo;
mod destination;
mod failover;
mod failure;
mod families;
mod image_values;
mod import;
mod input_file;
mod level;
mod loader;
mod login;
mod logs;
mod manual;
mod members;
mod merged_copy;
mod misfits;
mod network;
mod node_flags;
mod output;
mod output_file;
mod paths;
mod pieces;
mod pipeline;
mod place;
mod progress;
mod request;
mod resp;
mod restore;
mod secret;
mod sentinel_flags;
mod serve;
mod settings;
mod shard_part;
mod shards;
mod shell;
mod status;
mod strong_databases;
mod tls_flags;
mod top;
mod verify;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand, error::ErrorKind};

pub(crate) use failure::Failure;
use logs::{LogFlags, Logs};
use output::say;

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("QUORATE_BUILT_FROM"), ")");

const EXAMPLES: &str = "\
Examples:
  quorate demo                                             run three nodes on ports 9000-9002
  quorate 9000                                             run a single node
  quorate 9000 --peers localhost:9001,localhost:9002       run one node of three
  quorate 9003 --join localhost:9000                       add a node to a running cluster
  quorate 9000 --data /var/lib/quorate --fsync everysec    choose the directory; sync once a second
  quorate --config /etc/quorate/quorate.toml               take the port and flags from a file
  nc localhost 9000                                        type SET name john, then GET name
  quorate cli -p 9000                                      the same with history and completion
  quorate status localhost:9000                            show the cluster as that node sees it
  quorate backup --from localhost:9000 monday.backup       copy the data of a running cluster

Each command has its own --help with examples. Logs go to stderr: QUORATE_LOG=off, error, warn, info,
debug or trace sets how much (default: info, for the demo warn). The flags of a node may be variables:
QUORATE_PEERS is --peers, and so on.";

/// A replicated key-value store: as easy as netcat, as familiar as Redis.
#[derive(Debug, Parser)]
#[command(
    version = VERSION,
    after_help = EXAMPLES,
    arg_required_else_help = true,
    args_conflicts_with_subcommands = true
)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Copies the data of a running cluster, or of one node, into a file
    Backup(backup::Backup),
    /// Measures throughput and latency of a running cluster, alone or against another server
    Bench(bench::Bench),
    /// Prints the certificates that clients need to trust a cluster with a secret
    Ca(secret::Ca),
    /// Says whether a node can be stopped now without an outage
    CanStop(can_stop::CanStop),
    /// Makes a certificate with which a client authenticates as a user
    Certificate(secret::Certificate),
    /// Sends test traffic to a running cluster and checks that database 0 is linearizable
    Check(check::Check),
    /// Sends commands to a node: typed in a session, as arguments, or from a file
    Cli(shell::Cli),
    /// Prints a script that lets a shell complete the arguments of quorate
    Completions(completions::Completions),
    /// Prints the settings that a node would have, each with its origin, and checks them
    Config(settings::Show),
    /// Runs a cluster of three nodes in this terminal, to try things out
    Demo(demo::Demo),
    /// Moves the leadership to another member while the cluster serves
    Failover(failover::Failover),
    /// Copies the keys of an RDB file or of a running Redis into a cluster
    Import(import::Import),
    /// Writes the man pages of quorate and its commands into a directory
    Manual(manual::Manual),
    /// Shows the members of a cluster, or adds, replaces or removes one while it serves
    Members(members::Members),
    /// Restores a backup into a new data directory or a running cluster
    Restore(restore::Restore),
    /// Makes a new secret for a cluster, so that its links are encrypted
    Secret(secret::NewSecret),
    /// Shows the shards of a cluster, or adds or removes one while it serves
    Shards(shards::Shards),
    /// Shows the state of a cluster as one of its nodes sees it
    Status(status::Status),
    /// Makes databases 1 and 2 of a running cluster strong, or gives them their weaker levels again
    StrongDatabases(strong_databases::Switch),
    /// Shows load, latency, lag and memory of all nodes, and updates them until you press q
    Top(top::Top),
    /// Checks a data directory or a backup for damage and changes nothing
    Verify(verify::Verify),
}

/// Returns the clap definition of the subcommands and of the flags of a node.
fn command_line() -> clap::Command {
    settings::with_flags(Cli::command())
}

/// Runs the command that the arguments name.
pub(crate) fn run() -> Result<(), Failure> {
    os::end_on_signals()?;
    let arguments = arguments::normal(std::env::args_os());
    let is_node =
        arguments.get(1).is_some_and(|first| !Command::has_subcommand(&first.to_string_lossy()));
    if is_node {
        arguments::refuse_passwords(&arguments)?;
    }
    let matches = command_line().try_get_matches_from(&arguments);
    let command = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli.command,
        Err(answer) if !answer.use_stderr() => {
            say(format_args!("{}", answer.render()));
            return Ok(());
        }
        // The missing argument may be in an environment variable or in the configuration file.
        Err(error) if is_node && error.kind() == ErrorKind::MissingRequiredArgument => None,
        Err(error) if is_node => return Err(settings::refusal(error)),
        Err(error) => return Err(arguments::refusal(error)),
    };
    let Some(command) = command else { return serve::run(&arguments[1..]) };
    // The demo prints what to try, which the logs of three nodes would hide.
    let level = if matches!(command, Command::Demo(_)) { "warn" } else { "info" };
    let _flushes_logs_when_dropped = Logs::start(&LogFlags::of_variable(level)?)?;
    match command {
        Command::Backup(backup) => backup.run(),
        Command::Bench(bench) => bench.run(),
        Command::Ca(ca) => ca.run(),
        Command::CanStop(can_stop) => can_stop.run(),
        Command::Certificate(certificate) => certificate.run(),
        Command::Check(check) => check.run(),
        Command::Cli(shell) => shell.run(),
        Command::Completions(completions) => {
            completions.run(command_line());
            Ok(())
        }
        Command::Config(show) => show.run(),
        Command::Demo(demo) => demo.run(),
        Command::Failover(failover) => failover.run(),
        Command::Import(import) => import.run(),
        Command::Manual(manual) => manual.run(command_line()),
        Command::Members(members) => members.run(),
        Command::Restore(restore) => restore.run(),
        Command::Secret(secret) => secret.run(),
        Command::Shards(shards) => shards.run(),
        Command::Status(status) => status.run(),
        Command::StrongDatabases(switch) => switch.run(),
        Command::Top(top) => top.run(),
        Command::Verify(verify) => verify.run(),
    }
}
