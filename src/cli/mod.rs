//! The command line, one file per command. A port in place of a command runs a node ([`serve`]).
//!
//! Results go to stdout, errors and logs to stderr. Another thread writes the logs; it drops lines rather than
//! make a node wait.

mod arguments;
mod backup;
mod backup_file;
mod backup_from;
mod bench;
mod check;
mod completions;
mod demo;
mod failure;
mod import;
mod input_file;
mod level;
mod loader;
mod login;
mod logs;
mod merged_copy;
mod network;
mod output;
mod output_file;
mod pipeline;
mod progress;
mod resp;
mod restore;
mod secret;
mod serve;
mod shell;
mod status;
mod tls_flags;
mod top;
mod variables;
mod verify;

use clap::{CommandFactory as _, Parser, Subcommand};

pub(crate) use failure::Failure;
use output::say;

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("QUORATE_BUILT_FROM"), ")");

const EXAMPLES: &str = "\
Examples:
  quorate demo                                             run three nodes on ports 9000-9002
  quorate 9000                                             run a single node
  quorate 9000 --peers localhost:9001,localhost:9002       run one node of three
  quorate 9000 --data /var/lib/quorate --fsync everysec    choose the directory; sync once a second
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

    #[command(flatten)]
    serve: Option<serve::Serve>,

    #[command(flatten)]
    network: network::Network,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Copies the data of a running cluster, or of one node, into a file
    Backup(backup::Backup),
    /// Measures throughput and latency of a running cluster, alone or against another server
    Bench(bench::Bench),
    /// Prints the certificates that clients need to trust a cluster with a secret
    Ca(secret::Ca),
    /// Makes a certificate with which a client proves to be a user
    Certificate(secret::Certificate),
    /// Sends test traffic to a running cluster and checks that database 0 is linearizable
    Check(check::Check),
    /// Sends commands to a node: typed in a session, as arguments, or from a file
    Cli(shell::Cli),
    /// Prints a script that lets a shell complete the arguments of quorate
    Completions(completions::Completions),
    /// Runs a cluster of three nodes in this terminal, to try things out
    Demo(demo::Demo),
    /// Copies the strings of an RDB file or of a running Redis into a cluster
    Import(import::Import),
    /// Restores a backup into a new data directory or a running cluster
    Restore(restore::Restore),
    /// Makes a new secret for a cluster, so that its links are encrypted
    Secret(secret::NewSecret),
    /// Shows the state of a cluster as one of its nodes sees it
    Status(status::Status),
    /// Shows load, latency, lag and memory of all nodes, and updates them until you press q
    Top(top::Top),
    /// Checks a data directory for damage and changes nothing
    Verify(verify::Verify),
}

/// Runs the command that the arguments name.
pub(crate) fn run() -> Result<(), Failure> {
    let mut arguments = arguments::normal(std::env::args_os());
    let mut parsed = Cli::try_parse_from(&arguments);
    if matches!(&parsed, Ok(cli) if cli.serve.is_some()) {
        let flags = variables::flags(&Cli::command(), &arguments);
        if !flags.is_empty() {
            arguments.extend(flags);
            parsed = Cli::try_parse_from(&arguments);
        }
    }
    let cli = match parsed {
        Ok(cli) => cli,
        Err(answer) if !answer.use_stderr() => {
            say(format_args!("{}", answer.render()));
            return Ok(());
        }
        Err(error) => return Err(Failure::Usage(error)),
    };
    // The demo prints what to try, which the logs of three nodes would hide.
    let level = if matches!(cli.command, Some(Command::Demo(_))) { "warn" } else { "info" };
    let _flushes_logs_when_dropped = logs::start(level)?;
    match (cli.command, cli.serve) {
        (Some(Command::Backup(backup)), _) => backup.run(),
        (Some(Command::Bench(bench)), _) => bench.run(),
        (Some(Command::Ca(ca)), _) => ca.run(),
        (Some(Command::Certificate(certificate)), _) => certificate.run(),
        (Some(Command::Check(check)), _) => check.run(),
        (Some(Command::Cli(shell)), _) => shell.run(),
        (Some(Command::Completions(completions)), _) => {
            completions.run(Cli::command());
            Ok(())
        }
        (Some(Command::Demo(demo)), _) => demo.run(),
        (Some(Command::Import(import)), _) => import.run(),
        (Some(Command::Restore(restore)), _) => restore.run(),
        (Some(Command::Secret(secret)), _) => secret.run(),
        (Some(Command::Status(status)), _) => status.run(),
        (Some(Command::Top(top)), _) => top.run(),
        (Some(Command::Verify(verify)), _) => verify.run(),
        (None, Some(serve)) => serve.run(&cli.network),
        (None, None) => unreachable!("arg_required_else_help prints the help"),
    }
}
