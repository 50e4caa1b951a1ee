//! The command line. A port in place of a subcommand runs a node.
//!
//! Each module uses only those below it in this table, and the single files for arguments, help, paths and logs.
//!
//! | module | has |
//! |---|---|
//! | [`redis_server`] | Redis' command line and redis.conf, translated into a node's settings |
//! | [`server`] | `quorate PORT` and `demo`: starting a node |
//! | [`settings`] | a node's flags, variables and configuration file; `config` |
//! | [`compare`], [`import`], [`standby`] | the flags for the crate [`migration`] |
//! | [`restore`], [`backup`], [`history`], [`undo`], [`verify`] | the flags for the crate [`backups`] |
//! | [`admin`] | `status`, `top`, `members`, `shards`, `failover` and the other subcommands for operators |
//! | [`shell`], [`bench`](mod@bench), [`check`] | `cli`, the benchmark, and the linearizability check |
//! | [`login`] | the flags and variables for the crate [`client`]: address, login, TLS and timeout |
//! | [`deleted_names`] | the settings that no longer exist, and their upgrade steps |
//! | [`config_file`] | reading the file of `--config`, and advice for a redis.conf |
//! | [`container`] | the address of the server in a container of the image |
//! | [`hidden`] | removing passwords from the process list |
//!
//! Results go to stdout, errors and logs to stderr. A separate thread writes the logs; it drops lines rather than make
//! a node wait.

mod admin;
mod arguments;
mod backup;
mod bench;
mod check;
mod compare;
mod completions;
mod config_file;
mod container;
mod deleted_names;
mod durations;
mod help;
mod hidden;
mod history;
mod import;
mod level;
mod login;
mod logs;
mod manual;
mod mistyped;
mod paths;
mod redis_server;
mod restore;
mod server;
mod settings;
mod shell;
mod standby;
mod undo;
mod verify;

use std::ffi::OsString;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand, error::ErrorKind};
use tool::{
    Failure,
    output::{self, print},
};

use logs::{LogFlags, Logs};

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("QUORATE_BUILT_FROM"), ")");

const EXAMPLES: &str = "\
Examples:
  quorate demo                                             run three nodes on ports 9000-9002
  quorate 9000                                             run a single node
  quorate 9000 --peers 9001,9002                           run one node of three
  quorate 9003 --join localhost:9000                       add a node to a running cluster
  quorate 9000 --data /srv/quorate --fsync everysec        choose the directory; sync each second
  quorate --config /etc/quorate/quorate.toml               take the port and flags from a file
  nc localhost 9000                                        type SET name john, then GET name
  quorate cli --at 9000                                    the same with history and completion
  quorate status --at db1:9000                             show the cluster as that node sees it
  quorate backup --at 9000 monday.backup                   copy the data of a running cluster

Every command that talks to a node takes its address as --at HOST:PORT, or --at PORT for localhost.
Each command has its own --help; `man quorate` has the details. A node's flags can also be variables
or keys of the --config file: --max-memory is QUORATE_MAX_MEMORY and max-memory. Times take units,
like 500ms, 2s, 5m, 1h or 1d. Logs go to stderr; QUORATE_LOG sets the level for all commands.";

/// A replicated key-value store: as easy as netcat, as familiar as Redis.
#[derive(Debug, Parser)]
#[command(
    version = VERSION,
    after_help = EXAMPLES,
    override_usage = "quorate <COMMAND> [OPTIONS]\n       quorate <PORT> [OPTIONS]",
    arg_required_else_help = true,
    args_conflicts_with_subcommands = true
)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Backs up a running cluster, or one node, to a file
    Backup(backup::BackupFlags),
    /// Measures throughput and latency of a cluster, alone or against another server
    Bench(bench::Bench),
    /// Prints the CA certificates that clients need for a cluster that uses a secret
    Ca(admin::certificates::Ca),
    /// Checks whether a node can be stopped now without an outage
    CanStop(admin::can_stop::CanStop),
    /// Creates a client certificate for a user
    Certificate(admin::certificates::Certificate),
    /// Sends test traffic to a cluster and checks that database 0 is linearizable
    Check(check::Check),
    /// Sends commands to a node: interactively, as arguments, or from a file
    Cli(shell::Cli),
    /// Compares the keys of two running servers, Redis or quorate
    Compare(compare::CompareFlags),
    /// Prints a shell completion script
    Completions(completions::Completions),
    /// Prints and checks the settings that a node would have, each with its origin
    Config(settings::Show),
    /// Runs a cluster of three nodes in this terminal, to try things out
    Demo(server::demo::Demo),
    /// Makes a cluster the standby of another one, which replaces its data
    Demote(standby::DemoteFlags),
    /// Transfers leadership to another member without downtime
    Failover(admin::failover::Failover),
    /// Lists flushes, mass deletions or changes of keys, and how to undo them
    History(history::HistoryFlags),
    /// Copies the keys of an RDB file or of a running Redis into a cluster
    Import(import::ImportFlags),
    /// Writes the man pages of quorate and its commands into a directory
    Manual(manual::Manual),
    /// Shows the members, or adds, replaces or removes one without downtime
    Members(admin::members::Members),
    /// Opens a standby for writes, and makes its source the standby
    Promote(standby::PromoteFlags),
    RedisServer(redis_server::RedisServer),
    /// Restores a backup into a new data directory or a running cluster
    Restore(restore::RestoreFlags),
    /// Creates a cluster secret, which encrypts the links between nodes
    Secret(admin::certificates::NewSecret),
    /// Shows the shards of a cluster, or adds or removes one without downtime
    Shards(admin::shards::Shards),
    /// Shows the state of a cluster as one of its nodes sees it
    Status(admin::status::Status),
    /// Shows load, latency, lag and memory of all nodes, until you press q
    Top(admin::top::Top),
    /// Brings back the keys that a flush, a deletion or a wrong write has destroyed
    Undo(undo::UndoFlags),
    /// Checks a data directory or a backup for damage, without changing it
    Verify(verify::VerifyFlags),
}

/// Returns the clap definition of the subcommands and of the flags of a node.
fn command_line() -> clap::Command {
    settings::Flags::add_to(Cli::command())
        .mut_subcommands(|command| help::with_note(command, "cacert", login::NOTE))
}

/// Parses the arguments. The address of `cli` may stand between its flags.
fn parse(arguments: &[OsString]) -> Result<Cli, clap::Error> {
    let matches = help::long(command_line()).try_get_matches_from(arguments)?;
    let cli = Cli::from_arg_matches(&matches)?;
    if let Some(Command::Cli(shell)) = &cli.command
        && let Some(count) = shell.arguments_from_address()
    {
        let mut arguments = arguments.to_vec();
        let address = arguments.remove(arguments.len() - count);
        arguments.splice(2..2, ["--host".into(), address]);
        return parse(&arguments);
    }
    Ok(cli)
}

/// Runs the command that the arguments name.
pub(crate) fn run() -> Result<(), Failure> {
    let given = hidden::command_line(|words| redis_server::RedisServer::of(words).is_some())?;
    os::exit_on_signals()?;
    if let Some(server) = redis_server::RedisServer::of(&given) {
        return server.run();
    }
    let arguments = arguments::normalize(given);
    run_command(&arguments).map_err(|failure| {
        let command = command_line();
        let Some(first) = arguments.get(1) else { return failure };
        let better = match command.find_subcommand(first) {
            Some(tool) => {
                mistyped::explain(&failure, tool, &arguments[1..], mistyped::is_unknown_host)
            }
            None if matches!(failure, Failure::Usage(_)) => {
                mistyped::explain_first(&command, first)
            }
            None => None,
        };
        better.unwrap_or(failure)
    })
}

fn run_command(arguments: &[OsString]) -> Result<(), Failure> {
    let Some(first) = arguments.get(1) else {
        return Err(Failure::Help(help::short(command_line(), &[])));
    };
    deleted_names::refuse_subcommand(first)?;
    let is_node = !Command::has_subcommand(&first.to_string_lossy());
    if is_node {
        arguments::refuse_passwords(arguments)?;
        deleted_names::refuse_flags(arguments)?;
    }
    let command = match parse(arguments) {
        Ok(cli) => cli.command,
        Err(answer) if help::wants_short(&answer, &arguments[1..]) => {
            print(format_args!("{}", help::short(command_line(), &arguments[1..])));
            return Ok(());
        }
        Err(answer) if !answer.use_stderr() => {
            print(format_args!("{}", answer.render()));
            return Ok(());
        }
        // The missing argument may be in an environment variable or in the configuration file.
        Err(error) if is_node && error.kind() == ErrorKind::MissingRequiredArgument => None,
        Err(error) if is_node => return Err(settings::usage_error(error)),
        Err(error) => return Err(arguments::usage_error(error)),
    };
    let Some(command) = command else { return server::run(&arguments[1..]) };
    if matches!(command, Command::Members(_) | Command::Shards(_)) {
        arguments::refuse_second_address(arguments)?;
    }
    // The demo prints what to try, which the logs of three nodes would hide.
    let level = if matches!(command, Command::Demo(_)) { "warn" } else { "info" };
    let _flushes_logs_when_dropped = Logs::start(&LogFlags::from_env(level)?)?;
    run_subcommand(command)?;
    match output::stdout_error() {
        Some(error) => Err(Failure::disk("write", "standard output", error)),
        None => Ok(()),
    }
}

fn run_subcommand(command: Command) -> Result<(), Failure> {
    match command {
        Command::Backup(backup) => backup.run(),
        Command::Bench(bench) => bench.run(),
        Command::Ca(ca) => ca.run(),
        Command::CanStop(can_stop) => can_stop.run(),
        Command::Certificate(certificate) => certificate.run(),
        Command::Check(check) => check.run(),
        Command::Cli(shell) => shell.run(),
        Command::Compare(compare) => compare.run(),
        Command::Completions(completions) => {
            completions.run(command_line());
            Ok(())
        }
        Command::Config(show) => show.run(),
        Command::Demo(demo) => demo.run(),
        Command::Demote(demote) => demote.run(),
        Command::Failover(failover) => failover.run(),
        Command::History(history) => history.run(),
        Command::Import(import) => import.run(),
        Command::Manual(manual) => manual.run(command_line()),
        Command::Members(members) => members.run(),
        Command::Promote(promote) => promote.run(),
        Command::RedisServer(server) => server.run(),
        Command::Restore(restore) => restore.run(),
        Command::Secret(secret) => secret.run(),
        Command::Shards(shards) => shards.run(),
        Command::Status(status) => status.run(),
        Command::Top(top) => top.run(),
        Command::Undo(undo) => undo.run(),
        Command::Verify(verify) => verify.run(),
    }
}

#[cfg(test)]
mod tests;
