//! What the command table says of a command or subcommand.

use super::{error::CommandError, request::Command};
use crate::tx::Tx;
use base::proto::reply::ReplyWriter;
use base::proto::{Args, integer};

pub(super) type Parsed<'a> = Result<Command<'a>, CommandError<'a>>;
/// Parses the arguments of a request, whose number the table has checked.
pub(super) type Parse = for<'a> fn(&'static Spec, Args<'a>) -> Parsed<'a>;

/// Carries out a command in the strong databases. After an error it has changed and written nothing.
pub type Function =
    for<'a> fn(&mut Tx<'_>, Args<'a>, &mut ReplyWriter<'_>) -> Result<(), CommandError<'a>>;

/// The places of the keys in a request, and what it does with each, for a command whose options decide that.
pub(super) type FindKeys = fn(Args<'_>) -> Vec<(usize, Access)>;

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
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// As Redis writes it: `get`, `client|id`.
    pub name: &'static str,
    /// Redis' convention: the number of words in a request, or minus the least number.
    pub arity: i8,
    /// Where HELP shows it.
    pub group: Group,
    /// Where its keys are.
    pub keys: &'static [Keys],
    /// It takes the place of `keys` where the keys of a request are needed.
    find_keys: Option<FindKeys>,
    /// Flags of Redis, with spaces between them.
    flags: &'static str,
    /// Categories of Redis, without those that follow from the flags.
    categories: &'static str,
    /// How it is typed.
    pub usage: &'static str,
    pub summary: &'static str,
    pub(super) parse: Parse,
    pub run: Run,
    /// It can change a key, or publish.
    pub may_write: bool,
    /// Releases that have only strings don't know it.
    pub needs_types: bool,
    /// It belongs to publish and subscribe, which earlier releases don't know.
    pub is_about_messages: bool,
    /// It may wait for a key.
    pub blocks: bool,
    /// It is a function that names a key or a channel first, and the node has nothing to do with its reply.
    pub is_plain: bool,
    /// It is EXEC, or a function that may be atomic over keys of several slots.
    pub is_compound: bool,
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
    Bits,
    Connection,
    Data,
    Geo,
    Hash,
    HyperLogLog,
    List,
    Messages,
    Server,
    Set,
    SortedSet,
    Stream,
}

impl Group {
    /// In the order of HELP, each with its name in Redis and its title.
    pub const ALL: [(Self, &str, &str); 12] = [
        (Self::Data, "generic", "Strings and keys"),
        (Self::Hash, "hash", "Hashes"),
        (Self::List, "list", "Lists"),
        (Self::Set, "set", "Sets"),
        (Self::SortedSet, "sorted-set", "Sorted sets"),
        (Self::Stream, "stream", "Streams"),
        (Self::Geo, "geo", "Places"),
        (Self::Bits, "bitmap", "Bits"),
        (Self::HyperLogLog, "hyperloglog", "HyperLogLog"),
        (Self::Messages, "pubsub", "Messages"),
        (Self::Connection, "connection", "Connections"),
        (Self::Server, "server", "The server"),
    ];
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
    /// If it is not empty, the keys follow this word, which is searched from `first` on.
    pub keyword: &'static str,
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
    /// Removes parts of the value and returns none of them.
    Remove,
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
            Self::Remove => &["RW", "delete"],
            Self::Take => &["RW", "access", "delete"],
            Self::Update => &["RW", "access", "update"],
        }
    }
}

/// Categories in Redis' order.
#[rustfmt::skip]
pub const CATEGORIES: [&str; 21] = [
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo", "stream",
    "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting",
];

const fn contains(text: &str, word: &str) -> bool {
    let (text, word, mut start, mut same) = (text.as_bytes(), word.as_bytes(), 0, 0);
    while same < word.len() && start + word.len() <= text.len() {
        (start, same) =
            if text[start + same] == word[same] { (start, same + 1) } else { (start + 1, 0) };
    }
    same == word.len()
}

/// What databases 1 and 2 make of a command of another type.
pub(super) const fn strings_only<'a>(_: &'static Spec, _: Args<'a>) -> Parsed<'a> {
    Err(CommandError::Fixed(super::error::STRINGS_ONLY))
}

/// The rows of several tables in one.
pub(super) const fn joined<const N: usize>(first: &[Spec], more: &[&[Spec]]) -> [Spec; N] {
    let (mut all, mut at, mut table) = ([first[0]; N], 0, 0);
    while table <= more.len() {
        let rows = if table == 0 { first } else { more[table - 1] };
        all.split_at_mut(at).1.split_at_mut(rows.len()).0.copy_from_slice(rows);
        (at, table) = (at + rows.len(), table + 1);
    }
    all
}

/// How many rows they have.
pub(super) const fn count(tables: &[&[Spec]]) -> usize {
    if let [first, rest @ ..] = tables { first.len() + count(rest) } else { 0 }
}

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
            find_keys: None,
            flags,
            categories,
            usage,
            summary,
            parse,
            run: Run::Never,
            may_write: matches!(flags.as_bytes(), [b'w', b'r', ..]),
            blocks: contains(flags, "blocking"),
            needs_types: false,
            is_about_messages: contains(flags, "pubsub"),
            is_plain: false,
            is_compound: matches!(name.as_bytes(), b"exec"),
            title,
            number,
            subcommands,
        }
    }

    pub(super) const fn running(self, run: Run) -> Self {
        let is_script = matches!(run, Run::Script)
            && !matches!(self.flags.as_bytes(), [b'r', b'e', b'a', b'd', ..]);
        let is_plain = matches!((run, self.keys), (Run::Function(_), [Keys { step: 1.., .. }, ..]))
            && !matches!(self.name.as_bytes(), b"watch")
            && !self.blocks;
        let publishes = contains(self.name, "publish");
        let may_write = self.may_write || is_script || publishes || contains(self.name, "shards|");
        let names_several = !matches!(self.keys, [] | [Keys { last: 0, step: 1, .. }]);
        let is_compound = matches!(run, Run::Function(_))
            && ((names_several && !self.is_split())
                || matches!(self.name.as_bytes(), b"sort_ro" | b"swapdb"));
        Self { run, may_write, is_plain: is_plain || publishes, is_compound, ..self }
    }

    /// Whether it does the same to each of its keys, so that each shard can do its part.
    #[must_use]
    pub const fn is_split(&self) -> bool {
        matches!(
            self.name.as_bytes(),
            b"del" | b"exists" | b"mget" | b"mset" | b"touch" | b"unlink"
        )
    }

    pub(super) const fn needing_types(self) -> Self {
        Self { needs_types: true, ..self }
    }

    pub(super) const fn finding_keys(self, find_keys: FindKeys) -> Self {
        Self { find_keys: Some(find_keys), ..self }
    }

    /// Whether it can be a part of a transaction in the strong databases.
    #[must_use]
    pub fn is_nestable(&self) -> bool {
        !matches!(self.run, Run::Never)
            && !matches!(self.name, "flushall" | "watch")
            && !self.changes_shards()
    }

    /// Whether it changes the plan of shards.
    #[must_use]
    pub fn changes_shards(&self) -> bool {
        self.may_write && self.group == Group::Server
    }

    /// The key of a request whose command has always exactly one.
    #[inline]
    #[must_use]
    pub fn only_key<'a>(&self, request: Args<'a>) -> Option<&'a [u8]> {
        match self.keys {
            [Keys { first, last: 0, step: 1, .. }] if self.find_keys.is_none() => {
                request.get(*first)
            }
            _ => None,
        }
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
            || is("blocking") && self.blocks
            || is(if self.is("fast") { "fast" } else { "slow" })
    }

    /// Where its keys are in the form of old clients: the first, the last (from the end if negative)
    /// and the step; all zero if it has none, or their number varies.
    #[must_use]
    pub fn key_range(&self) -> [i64; 3] {
        let mut fixed =
            self.keys.iter().take_while(|keys| keys.step > 0 && keys.keyword.is_empty());
        match (fixed.clone().next(), fixed.by_ref().last()) {
            (Some(first), Some(last)) => {
                let end = if last.last < 0 { last.last } else { last.first as i64 + last.last };
                [first.first as i64, end, last.step as i64]
            }
            _ => [0; 3],
        }
    }

    /// The keys of a request, and what it does with each; none if their number is wrong.
    #[must_use]
    pub fn keys_of<'a>(&self, request: Args<'a>) -> Vec<(&'a [u8], Access)> {
        if let Some(find) = self.find_keys {
            return find(request)
                .into_iter()
                .filter_map(|(at, access)| Some((request.get(at)?, access)))
                .collect();
        }
        let mut found = Vec::new();
        for Keys { first, last, step, access, .. } in self.keys.iter().copied() {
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
            "cluster|countkeysinslot" | "cluster|getkeysinslot" => Scope::Visible,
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
        [$($first:literal $last:literal $step:literal $access:ident),*]
        $flags:literal $categories:literal
        $usage:literal $summary:literal $parse:expr $(=> $run:expr)?;
    )*) => {
        [$(Spec::new(
            $name,
            $arity,
            Group::$group,
            &[$(Keys { first: $first, last: $last, step: $step, access: Access::$access, keyword: "" }),*],
            ($flags, $categories),
            $usage,
            $summary,
            $parse,
        )$(.running($run))?),*]
    };
}
pub(super) use specs;

/// The same for commands that only the strong databases have, all of one group. Keys may have a keyword behind their
/// access. The last line is the function, and perhaps a [`FindKeys`]; a command with subcommands has none.
macro_rules! rows {
    ($group:ident $(
        $name:literal $arity:literal
        [$($first:literal $last:literal $step:literal $access:ident $($keyword:literal)?),*]
        $flags:literal $categories:literal
        $usage:literal $summary:literal $($function:expr $(, $find:expr)?)?;
    )*) => {{
        use $crate::command::spec::{Access, Group, Keys, Run, Spec, strings_only};
        &[$(Spec::new(
            $name,
            $arity,
            Group::$group,
            &[$(Keys {
                first: $first, last: $last, step: $step, access: Access::$access, keyword: concat!($($keyword)?)
            }),*],
            ($flags, $categories),
            $usage,
            $summary,
            strings_only,
        ).needing_types()$(.running(Run::Function($function))$(.finding_keys($find))?)?),*]
    }};
}
pub(super) use rows;
