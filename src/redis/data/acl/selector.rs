//! An ACL selector: a set of commands that may be called on certain keys in certain databases. Each user has a root
//! selector and may have more.

use super::{
    commands::Commands,
    rules::{self, RuleError},
};
use crate::command::{
    Spec, glob,
    spec::{Access, Scope},
};
use crate::{messages::Topic, store::strong::StrongDb};
use base::proto::{Args, integer};

/// Why a user may not do something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denied<'a> {
    Command,
    Database,
    /// A key that the user may not access in the way that the request needs, even if another kind of access is allowed.
    /// The number is its index among the keys of the request.
    Key(usize, &'a [u8]),
    /// The index of the denied channel or pattern among those of the request, and its name.
    Channel(usize, &'a [u8]),
}

impl Denied<'_> {
    /// Returns the error text for the client. The text does not name the key.
    #[must_use]
    pub fn error(&self, called: &Spec, user: &[u8]) -> String {
        match self {
            Self::Command => {
                let user = String::from_utf8_lossy(user);
                format!("User {user} has no permissions to {}", self.explain(called))
            }
            Self::Channel(..) => "No permissions to access a channel".to_owned(),
            Self::Database => "No permissions to access database".to_owned(),
            Self::Key(..) => "No permissions to access a key".to_owned(),
        }
    }

    /// Describes the denied action, as in "run the 'get' command".
    #[must_use]
    pub fn explain(&self, called: &Spec) -> String {
        match self {
            Self::Command => format!("run the '{}' command", called.name),
            Self::Channel(_, name) => {
                format!("access the '{}' channel", String::from_utf8_lossy(name))
            }
            Self::Database => "access the database".to_owned(),
            Self::Key(_, key) => format!("access the '{}' key", String::from_utf8_lossy(key)),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Selector {
    pub(super) commands: Commands,
    /// The allowed key patterns. `None` allows all keys.
    keys: Option<Vec<KeyPattern>>,
    /// The allowed channel patterns. `None` allows all channels.
    channels: Option<Vec<Box<[u8]>>>,
    /// The allowed databases, one bit for each database number. The consistency levels `quorum` and `eventual` use the
    /// bits of databases 1 and 2.
    databases: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct KeyPattern {
    reads: bool,
    writes: bool,
    pattern: Box<[u8]>,
}

const ALL_DATABASES: u16 = u16::MAX >> (u16::BITS as usize - StrongDb::COUNT);

impl Selector {
    /// Returns a selector with `commands` that allows no keys and no channels, and is not restricted to any database.
    pub(super) const fn none(commands: Commands) -> Self {
        Self {
            commands,
            keys: Some(Vec::new()),
            channels: Some(Vec::new()),
            databases: ALL_DATABASES,
        }
    }

    pub(super) fn all() -> Self {
        Self { commands: Commands::all(), keys: None, channels: None, databases: ALL_DATABASES }
    }

    /// Builds a selector from the rules that were given between its parentheses.
    pub(super) fn of(rules: &[u8]) -> Result<Self, RuleError> {
        let mut selector = Self::none(Commands::default());
        let words = rules.split(|byte| *byte == b' ').filter(|word| !word.is_empty());
        for word in words {
            selector.apply(word)?;
        }
        Ok(selector)
    }

    /// Replaces the key patterns with "all keys" if they add up to that, as `%R~* %W~*` do. Such patterns are written
    /// as `~*`, after which no other pattern may follow.
    pub(super) fn simplify(&mut self) {
        let is_all = |known: &KeyPattern| known.reads && known.writes && *known.pattern == *b"*";
        self.keys.take_if(|keys| keys.iter().any(is_all));
    }

    pub(super) fn is_all(&self) -> bool {
        self.keys.is_none()
            && self.channels.is_none()
            && self.databases == ALL_DATABASES
            && self.commands.is_all()
    }

    pub(super) fn apply(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        match &rule.to_ascii_lowercase()[..] {
            b"allkeys" | b"~*" => self.keys = None,
            b"resetkeys" => self.keys = Some(Vec::new()),
            b"allchannels" | b"&*" => self.channels = None,
            b"resetchannels" => self.channels = Some(Vec::new()),
            b"allcommands" => self.commands.apply(true, b"@all")?,
            b"nocommands" => self.commands.apply(false, b"@all")?,
            b"alldbs" => self.databases = ALL_DATABASES,
            b"resetdbs" => self.databases = 0,
            lower => match (rule, lower) {
                (_, [b'd', b'b', b'=', list @ ..]) => self.apply_databases(list)?,
                ([b'+', command @ ..], _) => self.commands.apply(true, command)?,
                ([b'-', command @ ..], _) => self.commands.apply(false, command)?,
                ([b'~' | b'%', ..], _) => self.apply_key(rule)?,
                ([b'&', channel @ ..], _) => self.apply_channel(channel)?,
                _ => return Err(RuleError::Syntax),
            },
        }
        Ok(())
    }

    fn apply_databases(&mut self, list: &[u8]) -> Result<(), RuleError> {
        let mut databases = 0;
        for word in list.split(|byte| *byte == b',') {
            databases |= 1 << database(word).ok_or(RuleError::Syntax)?;
        }
        self.databases = databases;
        Ok(())
    }

    /// Applies a key rule: `~pattern`, `%R~pattern`, `%W~pattern` or `%RW~pattern`.
    fn apply_key(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        let keys = self.keys.as_mut().ok_or(RuleError::AfterAllKeys)?;
        let tilde = rule.iter().position(|byte| *byte == b'~').ok_or(RuleError::Syntax)?;
        let (access, pattern) = rule.split_at(tilde);
        let pattern = pattern.get(1..).unwrap_or_default();
        let (reads, writes) = match &access.to_ascii_lowercase()[..] {
            b"" | b"%rw" | b"%wr" => (true, true),
            b"%r" => (true, false),
            b"%w" => (false, true),
            _ => return Err(RuleError::Syntax),
        };
        if rules::is_split(pattern) {
            return Err(RuleError::Syntax);
        }
        match keys.iter_mut().find(|known| *known.pattern == *pattern) {
            Some(known) => {
                (known.reads, known.writes) = (known.reads | reads, known.writes | writes)
            }
            None => keys.push(KeyPattern { reads, writes, pattern: pattern.into() }),
        }
        Ok(())
    }

    fn apply_channel(&mut self, channel: &[u8]) -> Result<(), RuleError> {
        let channels = self.channels.as_mut().ok_or(RuleError::AfterAllChannels)?;
        if rules::is_split(channel) {
            return Err(RuleError::Syntax);
        }
        if channels.iter().all(|known| **known != *channel) {
            channels.push(channel.into());
        }
        Ok(())
    }

    /// Checks whether this selector allows a request. `keys` are the keys that the request names.
    pub(super) fn check<'a>(
        &self,
        called: &Spec,
        request: Args<'a>,
        db: u8,
        keys: &[(&'a [u8], Access)],
    ) -> Result<(), Denied<'a>> {
        if !self.commands.allows(called, request) {
            return Err(Denied::Command);
        }
        let scope = called.scope();
        let allowed = match scope {
            Scope::Named => keys.is_empty() || self.may_use(db),
            Scope::Visible | Scope::Indexed | Scope::Database => self.may_use(db),
            Scope::Everything => self.databases == ALL_DATABASES,
        };
        if !allowed || !self.may_use_named(called, request) {
            return Err(Denied::Database);
        }
        let only_reads = || called.is("readonly") || called.replicates();
        let has_all_keys = || self.may_access_all() || (only_reads() && self.may_read_all());
        if matches!(scope, Scope::Database | Scope::Everything) && !has_all_keys() {
            return Err(Denied::Key(0, b"*"));
        }
        if scope == Scope::Everything && called.replicates() && self.channels.is_some() {
            return Err(Denied::Channel(0, b"*"));
        }
        let denied = keys.iter().position(|(key, access)| !self.may_access(key, *access));
        let denied = denied.and_then(|at| Some(Denied::Key(at, keys.get(at)?.0)));
        let (topic, names) = called.topics_of(request);
        let mut names = names.iter().enumerate();
        let denied = denied.or_else(|| {
            let (at, name) = names.find(|(_, name)| !self.may_hear(topic, name))?;
            Some(Denied::Channel(at, name))
        });
        denied.map_or(Ok(()), Err)
    }

    /// Whether this selector allows the Pub/Sub channel or pattern `name`. A pattern is allowed only if a rule contains
    /// exactly the same pattern.
    pub(super) fn may_hear(&self, topic: Topic, name: &[u8]) -> bool {
        let fits = |rule: &[u8]| match topic {
            Topic::Pattern => rule == name,
            Topic::Channel | Topic::Shard => glob::matches(rule, name),
        };
        self.channels.as_ref().is_none_or(|rules| rules.iter().any(|rule| fits(rule)))
    }

    pub(super) const fn may_use(&self, db: u8) -> bool {
        matches!(self.databases.checked_shr(db as u32), Some(bits) if bits & 1 == 1)
    }

    /// Whether this selector allows the databases that COPY, MOVE or SWAPDB name as arguments. An invalid number
    /// passes, and is left for the command to reject.
    fn may_use_named(&self, called: &Spec, request: Args<'_>) -> bool {
        let may_use = |at| request.get(at).and_then(database).is_none_or(|db| self.may_use(db));
        let is_option =
            |at: &usize| request.get(*at).is_some_and(|word| word.eq_ignore_ascii_case(b"db"));
        match called.name {
            "copy" => (3..request.len()).filter(is_option).all(|at| may_use(at + 1)),
            "move" => may_use(2),
            "swapdb" => may_use(1) && may_use(2),
            _ => true,
        }
    }

    pub(super) const fn may_access_all(&self) -> bool {
        self.keys.is_none()
    }

    pub(super) fn may_read_all(&self) -> bool {
        let is_all = |known: &KeyPattern| known.reads && *known.pattern == *b"*";
        self.keys.as_ref().is_none_or(|keys| keys.iter().any(is_all))
    }

    /// Whether all possible keys with this prefix may be accessed. Reading and writing each need a single pattern.
    pub(super) fn may_access_all_with(&self, prefix: &[u8], access: Access) -> bool {
        let Some(keys) = &self.keys else { return true };
        let covering = || keys.iter().filter(|key| glob::matches_all_with(&key.pattern, prefix));
        (!access.reads() || covering().any(|key| key.reads))
            && (!access.writes() || covering().any(|key| key.writes))
    }

    pub(super) fn may_access(&self, key: &[u8], access: Access) -> bool {
        let fits = |known: &KeyPattern| {
            (known.reads || !access.reads())
                && (known.writes || !access.writes())
                && glob::matches(&known.pattern, key)
        };
        self.keys.as_ref().is_none_or(|keys| keys.iter().any(fits))
    }

    /// The rules for keys, as ACL GETUSER shows them.
    pub(super) fn key_rules(&self) -> Vec<u8> {
        let Some(keys) = &self.keys else { return b"~*".to_vec() };
        let rule = |known: &KeyPattern| {
            let access: &[u8] = match (known.reads, known.writes) {
                (true, false) => b"%R~",
                (false, true) => b"%W~",
                _ => b"~",
            };
            [access, &*known.pattern].concat()
        };
        keys.iter().map(rule).collect::<Vec<_>>().join(&b' ')
    }

    /// The rules for channels, as ACL GETUSER shows them.
    pub(super) fn channel_rules(&self) -> Vec<u8> {
        let Some(channels) = &self.channels else { return b"&*".to_vec() };
        channels.iter().map(|channel| [b"&", &**channel].concat()).collect::<Vec<_>>().join(&b' ')
    }

    /// Returns the rule for databases, or `None` if all are allowed.
    pub(super) fn database_rules(&self) -> Option<String> {
        let allowed = StrongDb::all().map(StrongDb::number).filter(|db| self.may_use(*db));
        let allowed: Vec<String> = allowed.map(|db| db.to_string()).collect();
        match self.databases {
            ALL_DATABASES => None,
            0 => Some("resetdbs".to_owned()),
            _ => Some(format!("db={}", allowed.join(","))),
        }
    }

    /// Returns all rules, in the order in which Redis lists them.
    pub(super) fn rules(&self) -> Vec<u8> {
        let mut rules = vec![self.key_rules()];
        if self.channels.is_some() {
            rules.push(b"resetchannels".to_vec());
        }
        rules.push(self.channel_rules());
        rules.extend(self.database_rules().map(String::into_bytes));
        rules.push(self.commands.rules().into_bytes());
        rules.retain(|rule| !rule.is_empty());
        rules.join(&b' ')
    }
}

/// Parses a database number.
fn database(word: &[u8]) -> Option<u8> {
    StrongDb::new(u8::try_from(integer(word)?).ok()?).map(StrongDb::number)
}
