//! What the command table says of a command or subcommand.

use super::{error::CommandError, request::Command};
use crate::tx::Tx;
use base::proto::reply::ReplyWriter;
use base::proto::{Args, integer};

/// How many commands the table has, without subcommands.
pub(super) const COMMANDS: usize = 105;

pub(super) type Parsed<'a> = Result<Command<'a>, CommandError<'a>>;
/// Parses the arguments of a request, whose number the table has checked.
pub(super) type Parse = for<'a> fn(&'static Spec, Args<'a>) -> Parsed<'a>;

/// Carries out a command in the strong databases. After an error it has changed and written nothing.
pub type Function =
    for<'a> fn(&mut Tx<'_>, Args<'a>, &mut ReplyWriter<'_>) -> Result<(), CommandError<'a>>;

/// How a command runs in the strong databases.
#[derive(Clone, Copy, Debug)]
pub enum Run {
    Function(Function),
    /// The same, but only in a transaction or a script. Alone it is answered by the client's node.
    Inside(Function),
    /// Not at all: it is about the connection or the node.
    Never,
    Script,
}

/// A command, or a subcommand such as CLIENT ID.
#[derive(Debug)]
pub struct Spec {
    /// As Redis writes it: `get`, `client|id`.
    pub name: &'static str,
    /// Redis' convention: the number of words in a request, or minus the least number.
    pub arity: i8,
    /// Where HELP shows it.
    pub group: Group,
    /// Where its keys are.
    pub keys: &'static [Keys],
    /// Flags of Redis, with spaces between them.
    flags: &'static str,
    /// Categories of Redis, without those that follow from the flags.
    categories: &'static str,
    /// How it is typed.
    pub usage: &'static str,
    pub summary: &'static str,
    pub(super) parse: Parse,
    pub run: Run,
    /// It can change a key.
    pub may_write: bool,
    /// It is a function that names a key first, and the node has nothing to do with its reply.
    pub is_plain: bool,
    /// The first word of the usage.
    title: &'static str,
    /// Among all commands and subcommands, from 0.
    pub number: usize,
    /// The index of its first subcommand, and how many it has.
    pub(super) subcommands: (usize, usize),
}

/// Which keys a command touches besides those that it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// None.
    Named,
    /// It shows names of keys, as far as the user may see them, or their number.
    Visible,
    /// All keys of the selected database.
    Database,
    /// All keys of all databases.
    Everything,
}

/// Commands that HELP shows together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    Connection,
    Data,
    Server,
}

/// Keys of a request that follow each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys {
    /// The index of the first one.
    pub first: usize,
    /// The last one, counted from the first; from the end of the request if negative.
    pub last: i64,
    /// From one key to the next. 0 if the word at `first` is the number of keys that follow it.
    pub step: usize,
    pub access: Access,
}

/// What a command does with a key, by Redis' distinctions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Returns metadata only.
    Look,
    /// Returns the value.
    Read,
    /// Sets a value whatever was there.
    Overwrite,
    /// Sets a value if there was none.
    Insert,
    /// Adds to the value and returns none of it.
    Append,
    /// Changes the value and returns none of it.
    Change,
    /// Returns and changes the value.
    Update,
    /// Returns and deletes the value.
    Take,
    Delete,
}

impl Access {
    /// Whether it returns the value.
    #[must_use]
    pub const fn reads(self) -> bool {
        matches!(self, Self::Read | Self::Take | Self::Update)
    }

    /// Whether it changes the value.
    #[must_use]
    pub const fn writes(self) -> bool {
        !matches!(self, Self::Look | Self::Read)
    }

    /// The flags of COMMAND GETKEYSANDFLAGS.
    #[must_use]
    pub const fn flags(self) -> &'static [&'static str] {
        match self {
            Self::Append => &["RW", "insert"],
            Self::Change => &["RW", "update"],
            Self::Delete => &["RM", "delete"],
            Self::Insert => &["OW", "insert"],
            Self::Look => &["RO"],
            Self::Overwrite => &["OW", "update"],
            Self::Read => &["RO", "access"],
            Self::Take => &["RW", "access", "delete"],
            Self::Update => &["RW", "access", "update"],
        }
    }
}

/// Categories in Redis' order, without those of types that do not exist here.
pub const CATEGORIES: [&str; 12] = [
    "keyspace",
    "read",
    "write",
    "string",
    "bitmap",
    "admin",
    "fast",
    "slow",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

/// Categories of Redis that have no commands here. Rules of users may name them all the same.
pub const EMPTY_CATEGORIES: [&str; 9] =
    ["blocking", "geo", "hash", "hyperloglog", "list", "pubsub", "set", "sortedset", "stream"];

impl Spec {
    #[expect(clippy::too_many_arguments, reason = "the columns of the table")]
    pub(super) const fn new(
        name: &'static str,
        arity: i8,
        group: Group,
        keys: &'static [Keys],
        (flags, categories): (&'static str, &'static str),
        usage: &'static str,
        summary: &'static str,
        parse: Parse,
    ) -> Self {
        let (mut end, bytes) = (0, usage.as_bytes());
        while end < bytes.len() && bytes[end] != b' ' {
            end += 1;
        }
        let title = usage.split_at(end).0;
        let (number, subcommands) = (0, (0, 0));
        Self {
            name,
            arity,
            group,
            keys,
            flags,
            categories,
            usage,
            summary,
            parse,
            run: Run::Never,
            may_write: matches!(flags.as_bytes(), [b'w', b'r', ..]),
            is_plain: false,
            title,
            number,
            subcommands,
        }
    }

    pub(super) const fn running(self, run: Run) -> Self {
        let is_script = matches!(run, Run::Script)
            && !matches!(self.flags.as_bytes(), [b'r', b'e', b'a', b'd', ..]);
        let is_plain = matches!((run, self.keys), (Run::Function(_), [Keys { step: 1.., .. }, ..]))
            && !matches!(self.name.as_bytes(), b"watch");
        Self { run, may_write: self.may_write || is_script, is_plain, ..self }
    }

    /// Whether it can be a part of a transaction in the strong databases.
    #[must_use]
    pub fn is_nestable(&self) -> bool {
        !matches!(self.run, Run::Never) && !matches!(self.name, "flushall" | "watch")
    }

    /// The command in capital letters, without a subcommand.
    #[must_use]
    pub const fn title(&self) -> &'static str {
        self.title
    }

    #[must_use]
    pub const fn has_subcommands(&self) -> bool {
        self.subcommands.1 > 0
    }

    /// Whether this is a subcommand of `command`, which has none itself.
    pub(super) const fn is_below(&self, command: &Self) -> bool {
        let (title, other) = (self.title.as_bytes(), command.title.as_bytes());
        let mut at = 0;
        while at < title.len() && at < other.len() && title[at] == other[at] {
            at += 1;
        }
        at == title.len() && at == other.len()
    }

    /// Whether this is the subcommand of that name, in any case.
    #[must_use]
    pub fn is_called(&self, subcommand: &[u8]) -> bool {
        let own = self.name.split_once('|').map_or("", |(_, word)| word);
        subcommand.eq_ignore_ascii_case(own.as_bytes())
    }

    /// Whether a request of `count` words has the right length.
    #[must_use]
    pub const fn takes(&self, count: usize) -> bool {
        let arity = self.arity.unsigned_abs() as usize;
        if self.arity < 0 { count >= arity } else { count == arity }
    }

    pub fn flags(&self) -> impl Iterator<Item = &'static str> + Clone + use<> {
        self.flags.split_ascii_whitespace()
    }

    /// Whether it has a flag of Redis.
    #[must_use]
    pub fn is(&self, flag: &str) -> bool {
        self.flags().any(|own| own == flag)
    }

    /// Whether it has a category of Redis, in any case and without the sign in front.
    #[must_use]
    pub fn is_of(&self, category: &[u8]) -> bool {
        let is = |name: &str| category.eq_ignore_ascii_case(name.as_bytes());
        self.categories.split_ascii_whitespace().any(is)
            || is("read") && self.is("readonly") && !self.runs_script()
            || is("write") && self.is("write")
            || (is("admin") || is("dangerous")) && self.is("admin")
            || is(if self.is("fast") { "fast" } else { "slow" })
    }

    /// Where its keys are in the form of old clients: the first, the last (from the end if negative)
    /// and the step; all zero if it has none, or their number varies.
    #[must_use]
    pub fn key_range(&self) -> [i64; 3] {
        match (self.keys.first(), self.keys.last()) {
            (Some(first), Some(last)) if last.step > 0 => {
                let end = if last.last < 0 { last.last } else { last.first as i64 + last.last };
                [first.first as i64, end, last.step as i64]
            }
            _ => [0; 3],
        }
    }

    /// The keys of a request, and what it does with each; none if their number is wrong.
    #[must_use]
    pub fn keys_of<'a>(&self, request: Args<'a>) -> Vec<(&'a [u8], Access)> {
        let mut found = Vec::new();
        for Keys { first, last, step, access } in self.keys.iter().copied() {
            let access = self.access_of(request, access);
            if step == 0 {
                let (count, behind) = (request.get(first), request.from(first + 1));
                let count = count.and_then(integer).and_then(|n| usize::try_from(n).ok());
                let count = count.filter(|count| *count <= behind.len()).unwrap_or(0);
                found.extend(behind.first(count).iter().map(|key| (key, access)));
            } else {
                let from = if last < 0 { request.len() } else { first };
                let last = from.saturating_add_signed(last as isize);
                let places = (first..=last).step_by(step);
                found.extend(places.filter_map(|at| request.get(at)).map(|key| (key, access)));
            }
        }
        found
    }

    #[must_use]
    pub fn scope(&self) -> Scope {
        match self.name {
            "dbsize" | "keys" | "randomkey" | "scan" => Scope::Visible,
            "flushdb" | "records" | "swapdb" => Scope::Database,
            "flushall" | "monitor" | "snapshot" => Scope::Everything,
            _ => Scope::Named,
        }
    }

    /// Whether it carries out commands that its own name does not tell.
    #[must_use]
    pub fn runs_script(&self) -> bool {
        self.name.starts_with("eval") || self.name.starts_with("fcall")
    }

    /// The index of the first word that must not be shown to others: a password or a user may
    /// follow.
    #[must_use]
    #[inline]
    pub fn secret_from(&self, request: Args<'_>) -> usize {
        let before: &[&str] = match self.name {
            "auth" | "hello" => &["auth"],
            "command|getkeys" | "command|getkeysandflags" => &["acl", "auth", "config"],
            "config|set" => &["masterauth", "primaryauth", "requirepass", "tls-key-file-pass"],
            "acl|deluser" | "acl|dryrun" | "acl|getuser" | "acl|setuser" => return 2,
            _ => return usize::MAX,
        };
        let is_before =
            |word: &[u8]| before.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()));
        request.iter().position(is_before).map_or(usize::MAX, |at| at + 1)
    }

    /// SET and DELEX read the value only if they return or compare it. A comparison tells whether a guess is
    /// right.
    fn access_of(&self, request: Args<'_>, access: Access) -> Access {
        let options = ["get", "ifeq", "ifne", "ifdeq", "ifdne"].map(str::as_bytes);
        let reads = |word: &[u8]| options.iter().any(|option| word.eq_ignore_ascii_case(option));
        match self.name {
            "set" if !request.from(3).iter().any(reads) => Access::Overwrite,
            "delex" if request.len() > 2 => Access::Take,
            _ => access,
        }
    }
}

/// Builds a table. A command has three lines:
///
/// - name, arity, group; its keys as first, last, step and access ([`Keys`]); flags and categories
///   of Redis;
/// - usage and summary;
/// - how its arguments are parsed.
macro_rules! specs {
    ($(
        $name:literal $arity:literal $group:ident
        [$($first:literal $last:literal $step:literal $access:ident),*] $flags:literal $categories:literal
        $usage:literal $summary:literal $parse:expr $(=> $run:expr)?;
    )*) => {
        [$(Spec::new(
            $name,
            $arity,
            Group::$group,
            &[$(Keys { first: $first, last: $last, step: $step, access: Access::$access }),*],
            ($flags, $categories),
            $usage,
            $summary,
            $parse,
        )$(.running($run))?),*]
    };
}
pub(super) use specs;
