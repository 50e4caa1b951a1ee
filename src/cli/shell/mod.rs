//! `quorate cli`: sends commands to a node.
//!
//! There are three modes. A command in the arguments is run, and the process exits. Lines from a file or a pipe are
//! pipelined ([`script`]). At a terminal there is an interactive session with line editing, completion and a history.
//! Replies go to stdout: with their types for people, and raw for programs.

mod command;
mod completion;
mod editor;
mod lines;
mod render;
mod script;
mod session;
mod words;

use std::{
    collections::VecDeque,
    env,
    ffi::OsString,
    io::{self, IsTerminal as _, Read as _},
    os::unix::ffi::OsStringExt as _,
};

use clap::Args;
use client::{BULK_SIZE_MAX, Targets};
use data::command::help;
use tool::{
    Failure,
    output::{escape_controls, print_bytes},
};

use super::{arguments::is_address, level::Level, login::Login};
use command::{listen, run_once};
use editor::{Input, LineEditor};
use render::Format;
use session::Session;

const EXAMPLES: &str = "\
Examples:
  quorate cli                                 start a session: Tab completes, help lists commands
  quorate cli -p 9001 GET name                send one command
  quorate cli db1:9001 GET name               send it to another host
  quorate cli db1,db2,db3 GET name            send it to the first available of these nodes
  quorate cli redis://:PASSWORD@db1:9001/2    connect by a URL with password and database
  quorate cli --level eventual SET name john  use the database of this level
  quorate cli --json MGET a b                 print JSON for programs
  cat photo.jpg | quorate cli -x SET photo    take the last argument from stdin
  quorate cli < commands.txt                  send a file: one command per line, # begins a comment

At a terminal, replies are shown with their types; elsewhere each is a bare line. Errors go to
stderr with their line number. A file is checked first, and sent only if all lines are valid.

Without --timeout a node has 5 seconds to accept the connection, and a command may take 60 seconds,
or as long as the node still answers a second connection. A command without an answer is never sent
again.

Exit code 0: all commands succeeded. 1: a command failed, or the node did not answer. 2: a line is
invalid.

With TLS: --cacert ca.pem, or a URL that begins with rediss://. `quorate ca` prints ca.pem.

Variables: QUORATE_HISTORY is the history file (default: ~/.quorate_history; empty: none).
NO_COLOR turns colours off.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, disable_help_flag = true)]
#[expect(clippy::struct_excessive_bools, reason = "flags are independent of each other")]
pub(crate) struct Cli {
    /// The same as --at [default: localhost]
    ///
    /// Give HOST, HOST:PORT, PORT, a redis:// or rediss:// URL, or a list of them, of which one is chosen.
    #[arg(short = 'h', long, short_alias = 'u')]
    host: Option<String>,

    /// Connect to this port [default: 9000]
    #[arg(short, long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,

    /// Use this database [default: 0]
    #[arg(short = 'n', long, value_name = "DB")]
    db: Option<u16>,

    /// Use the database of this level
    #[arg(long, value_enum, conflicts_with = "db", hide_possible_values = true)]
    #[arg(value_name = "strong|quorum|eventual")]
    level: Option<Level>,

    /// Use RESP2 [default: RESP3]
    #[arg(short = '2')]
    resp2: bool,

    /// Print replies as JSON
    #[arg(long, conflicts_with_all = ["raw", "no_raw"])]
    json: bool,

    /// Print replies without their types, even at a terminal
    #[arg(long)]
    raw: bool,

    /// Print replies with their types, even to a file or a pipe
    #[arg(long, conflicts_with = "raw")]
    no_raw: bool,

    /// Read the last argument of the command from stdin
    #[arg(short = 'x', requires = "command")]
    last_from_stdin: bool,

    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,

    /// Send this command; without one, each line of stdin is a command
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "COMMAND")]
    command: Vec<OsString>,

    #[command(flatten)]
    login: Login,
}

impl Cli {
    /// If clap has taken the node's address for the start of the command, returns the number of arguments from that
    /// address on.
    pub(super) fn arguments_from_address(&self) -> Option<usize> {
        let starts_with_address = self.command.first().is_some_and(|word| is_address(word));
        (self.host.is_none() && starts_with_address).then_some(self.command.len())
    }

    pub(crate) fn run(self) -> Result<(), Failure> {
        let format = self.format();
        if let Some(word) = self.command.first() {
            refuse_flag(&word.to_string_lossy())?;
        }
        let host = self.login.at.or(self.host.as_ref())?;
        let port = match (&host, self.port) {
            (None, None) => Some(self.login.own_port()?),
            (_, port) => port,
        };
        let targets = Targets::parse_with(&[host.as_deref().unwrap_or("localhost")], port)?;
        let options = self.login.options()?.for_targets(&targets)?;
        let database = match self.level {
            Some(Level::Strong) => b"0".to_vec(),
            // Select the level by name, because its number may refer to a strong database.
            Some(level) => level.name().into(),
            None => self.db.or_else(|| targets.database()).unwrap_or(0).to_string().into_bytes(),
        };
        let mut session = Session::new(targets, options, database, !self.resp2);
        if !self.command.is_empty() {
            let mut words: Vec<Vec<u8>> =
                self.command.into_iter().map(OsString::into_vec).collect();
            if self.last_from_stdin {
                let mut last = Vec::new();
                io::stdin().lock().take(BULK_SIZE_MAX + 1).read_to_end(&mut last)?;
                if last.len() as u64 > BULK_SIZE_MAX {
                    let most = BULK_SIZE_MAX >> 20;
                    let error = format!("stdin has more than {most} MiB, the limit of an argument");
                    return Err(Failure::Refused(error));
                }
                words.push(last);
            }
            return run_once(&mut session, format, &words);
        }
        if io::stdin().is_terminal() {
            return run_interactive(&mut session, format);
        }
        script::run(&mut session, format)
    }

    fn format(&self) -> Format {
        let terminal = io::stdout().is_terminal();
        if self.json {
            Format::Json
        } else if self.no_raw || terminal && !self.raw {
            Format::Typed { colours: terminal && colours() }
        } else {
            Format::Raw
        }
    }
}

/// Refuses a first word that begins with a dash. No command does, so it is an unknown flag, perhaps one of redis-cli.
fn refuse_flag(word: &str) -> Result<(), Failure> {
    let flag = word.split('=').next().unwrap_or_default();
    let advice = match flag {
        "--csv" => "use --json",
        "--eval" => "use EVAL \"$(cat FILE)\" with the number of keys, the keys and the arguments",
        "--latency" | "--stat" => "use quorate top",
        "--pipe" => "lines from stdin are pipelined without it",
        "--rdb" => "use quorate backup --from HOST:PORT FILE",
        "--scan" => "use the command KEYS or SCAN",
        "-3" => "RESP3 is the default",
        "-c" => "every node serves every key without it",
        _ if flag.starts_with('-') => "--help lists all",
        _ => return Ok(()),
    };
    Err(Failure::Refused(format!("cli has no flag {}; {advice}", escape_controls(flag))))
}

/// Whether the user wants colours.
fn colours() -> bool {
    let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
    !is_set("NO_COLOR") && env::var_os("TERM").is_none_or(|term| term != "dumb")
}

/// Runs an interactive session at a terminal.
fn run_interactive(session: &mut Session, format: Format) -> Result<(), Failure> {
    let colours = matches!(format, Format::Typed { colours: true });
    let failed = |error: rustyline::error::ReadlineError| {
        Failure::Refused(format!("can't read from the terminal: {error}"))
    };
    let mut editor = LineEditor::new(colours).map_err(failed)?;
    let mut pending = VecDeque::new();
    loop {
        let Some(words) = pending.pop_front() else {
            match session.connect() {
                Ok(None) => {}
                Ok(Some(refusal)) => print_error(&refusal),
                Err(error) => print_error(&error),
            }
            session.fetch_levels();
            match editor.read(&session.prompt()).map_err(failed)? {
                Input::End => return Ok(()),
                Input::Interrupted => {}
                Input::Lines(text) => match commands_of(&text) {
                    Ok(commands) => pending = commands,
                    Err(error) => print_error(&error),
                },
            }
            editor.save();
            continue;
        };
        let outcome = match builtin(&words) {
            Some(Builtin::Clear) => editor.clear().map_err(|error| failed(error).to_string()),
            Some(Builtin::Exit) => return Ok(()),
            Some(Builtin::Print(text)) => {
                print_bytes(text.as_bytes());
                Ok(())
            }
            Some(Builtin::Connect(target)) => {
                session.switch_to(target).map_err(|error| error.to_string())
            }
            None => run_command(session, format, &words),
        };
        if let Err(error) = outcome {
            print_error(&error);
            // On a new connection the remaining commands would run outside their transaction, or on the wrong server.
            if !pending.is_empty() {
                print_error(&format!(
                    "error: the rest of the paste was not sent ({} more)",
                    pending.len()
                ));
                pending.clear();
            }
        }
    }
}

/// Splits typed or pasted text into commands, one per non-empty line. Like a file, a paste is sent only if all its
/// lines are valid.
fn commands_of(text: &str) -> Result<VecDeque<Vec<Vec<u8>>>, String> {
    let is_paste = text.lines().nth(1).is_some();
    let mut commands = VecDeque::new();
    for (number, line) in (1..).zip(text.lines()) {
        match words::split(line.as_bytes()) {
            Ok(words) => commands.extend((!words.is_empty()).then_some(words)),
            Err(error) if is_paste => {
                return Err(format!("error in pasted line {number}: {error}; no line was sent"));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(commands)
}

fn print_error(error: &str) {
    print_bytes(format!("{error}\n").as_bytes());
}

/// Sends a command and prints the reply. Fails if the connection fails.
fn run_command(session: &mut Session, format: Format, words: &[Vec<u8>]) -> Result<(), String> {
    let reply = session.call(words).map_err(|error| error.to_string())?;
    print_bytes(&format.render(&reply));
    if session.is_listening() {
        listen(session, format).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// A command that the shell handles itself, without sending it to the node.
enum Builtin {
    Clear,
    Exit,
    Print(String),
    Connect(Targets),
}

fn builtin(words: &[Vec<u8>]) -> Option<Builtin> {
    let words: Vec<String> =
        words.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect();
    let (name, arguments) = words.split_first()?;
    match (name.to_ascii_lowercase().as_str(), arguments) {
        ("clear", []) => Some(Builtin::Clear),
        ("exit" | "quit", []) => Some(Builtin::Exit),
        ("connect", [address]) => Some(match Targets::parse(address) {
            Ok(target) => Builtin::Connect(target),
            Err(error) => Builtin::Print(format!("{error}\n")),
        }),
        ("connect", _) => Some(Builtin::Print("usage: connect HOST:PORT\n".to_owned())),
        ("help" | "?", []) => {
            let text = help::text(None).unwrap_or_default();
            Some(Builtin::Print(format!(
                "{text}In this session also: help [command], connect HOST:PORT, clear, exit\n"
            )))
        }
        ("help" | "?", [command]) => Some(Builtin::Print(
            help::text(Some(command.as_bytes()))
                .unwrap_or_else(|| format!("there is no command {command}; help lists all\n")),
        )),
        _ => None,
    }
}
