//! An ACL user: its passwords, and the selectors that define its permissions.

use std::sync::Arc;

use super::{
    commands::Commands,
    password::PasswordHash,
    rights::{KeyFilter, Rights},
    rules::{self, InvalidRules, RuleError},
    selector::{Denied, Selector},
};
use crate::command::{Spec, spec::Access};
use crate::{messages::Topic, store::strong::StrongDb};
use base::{
    proto::{Args, reply::ReplyWriter},
    record::VALUE_SIZE_MAX,
};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct User {
    pub(super) name: Arc<[u8]>,
    on: bool,
    /// Whether any password is accepted.
    nopass: bool,
    pub(super) passwords: Vec<PasswordHash>,
    /// Set by Redis' rules `skip-sanitize-payload` and `sanitize-payload`. The flag is stored and listed, but has no
    /// effect here.
    skips_sanitize: Option<bool>,
    /// The root selector, which holds the rules outside parentheses.
    root: Selector,
    selectors: Vec<Selector>,
    /// Whether the user is unrestricted: one of its selectors allows everything.
    is_free: bool,
}

impl User {
    /// A new user is off, has no password, and may do nothing.
    #[must_use]
    pub fn new(name: &[u8]) -> Self {
        Self {
            name: name.into(),
            on: false,
            nopass: false,
            passwords: Vec::new(),
            skips_sanitize: None,
            root: Selector::none(Commands::default()),
            selectors: Vec::new(),
            is_free: false,
        }
    }

    /// Returns an unrestricted user. If `password` is `None`, anybody can log in as this user.
    #[must_use]
    pub fn free(name: &[u8], password: Option<PasswordHash>) -> Self {
        let passwords: Vec<_> = password.into_iter().collect();
        let nopass = passwords.is_empty();
        Self {
            on: true,
            nopass,
            passwords,
            root: Selector::all(),
            is_free: true,
            ..Self::new(name)
        }
    }

    /// Builds a user from rules that [`User::rules`] has written.
    ///
    /// # Errors
    /// If a rule is known only to a later release.
    pub fn with_rules(name: &[u8], rules: &[u8]) -> Result<Self, InvalidRules> {
        let mut user = Self::new(name);
        // Earlier releases stored patterns after `~*`. The long form `%RW~*` accepts patterns after it.
        let words = rules.split(|byte| *byte == b' ').map(|word| match word {
            b"~*" => &b"%RW~*"[..],
            b"(~*" => b"(%RW~*",
            other => other,
        });
        user.apply_all(words)?;
        Ok(user)
    }

    #[must_use]
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    #[must_use]
    pub const fn is_on(&self) -> bool {
        self.on
    }

    /// Whether any password is accepted (`nopass`).
    #[must_use]
    pub const fn takes_any_password(&self) -> bool {
        self.nopass
    }

    /// Returns this user with the passwords of `other`.
    #[must_use]
    pub fn with_password_of(self, other: &Self) -> Self {
        Self { nopass: other.nopass, passwords: other.passwords.clone(), ..self }
    }

    /// Whether the user is enabled and needs no password.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        self.on && self.nopass
    }

    /// Whether the user is unrestricted.
    #[must_use]
    pub const fn is_free(&self) -> bool {
        self.is_free
    }

    /// Whether a login with this password succeeds. Always compares with all of the user's passwords, even after a
    /// match.
    #[must_use]
    pub fn accepts(&self, password: &[u8]) -> bool {
        self.accepts_hash(&PasswordHash::of(password))
    }

    /// Like `accepts`, but takes the hash of the password.
    #[must_use]
    pub fn accepts_hash(&self, given: &PasswordHash) -> bool {
        let right = self.passwords.iter().fold(false, |right, known| right | known.is(given));
        self.on && (self.nopass || right)
    }

    /// Whether somebody can log in as this user and run ACL SETUSER. A user who has no password and is not `nopass` can
    /// log in only if `by_certificate` is true.
    #[must_use]
    pub fn is_administrator(&self, by_certificate: bool) -> bool {
        let set_user = Spec::named(b"acl|setuser").expect("the table has it");
        let can_log_in = self.on && (self.nopass || !self.passwords.is_empty() || by_certificate);
        can_log_in && self.check(set_user, Args::NONE, 0).is_ok()
    }

    /// Applies all rules, or none of them.
    ///
    /// # Errors
    /// If a rule is invalid, or if [`User::with_rules`] would not rebuild the same user from its stored text.
    pub fn apply<'a>(
        &mut self,
        words: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<(), InvalidRules> {
        let mut changed = self.clone();
        changed.apply_all(words)?;
        let stored = changed.rules();
        if stored.len() > VALUE_SIZE_MAX {
            return Err(InvalidRules::TooLong);
        }
        if Self::with_rules(&self.name, &stored).as_ref() != Ok(&changed) {
            return Err(InvalidRules::Unstorable);
        }
        *self = changed;
        Ok(())
    }

    fn apply_all<'a>(
        &mut self,
        words: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<(), InvalidRules> {
        for rule in rules::joined(words)? {
            self.apply_rule(&rule).map_err(|error| InvalidRules::of(&rule, error))?;
        }
        self.all_selectors_mut().for_each(Selector::simplify);
        let is_free = self.all_selectors().any(Selector::is_all);
        self.is_free = is_free;
        Ok(())
    }

    fn apply_rule(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        match (&rule.to_ascii_lowercase()[..], rule) {
            (b"", _) => {}
            (b"on", _) => self.on = true,
            (b"off", _) => self.on = false,
            (b"skip-sanitize-payload", _) => self.skips_sanitize = Some(true),
            (b"sanitize-payload", _) => self.skips_sanitize = Some(false),
            (b"nopass", _) => (self.nopass, self.passwords) = (true, Vec::new()),
            (b"resetpass", _) => (self.nopass, self.passwords) = (false, Vec::new()),
            (b"clearselectors", _) => self.selectors.clear(),
            (b"reset", _) => {
                *self = Self { skips_sanitize: Some(false), ..Self::new(&self.name) };
            }
            (_, [b'>', password @ ..]) => self.add_password(PasswordHash::of(password)),
            (_, [b'#', hash @ ..]) => {
                self.add_password(PasswordHash::of_hex(hash).ok_or(RuleError::Hash)?);
            }
            (_, [b'<', password @ ..]) => self.remove_password(PasswordHash::of(password))?,
            (_, [b'!', hash @ ..]) => {
                self.remove_password(PasswordHash::of_hex(hash).ok_or(RuleError::Hash)?)?;
            }
            (_, [b'(', inside @ .., b')']) => self.selectors.push(Selector::of(inside)?),
            _ => self.root.apply(rule)?,
        }
        Ok(())
    }

    fn add_password(&mut self, hash: PasswordHash) {
        self.nopass = false;
        if !self.passwords.contains(&hash) {
            self.passwords.push(hash);
        }
    }

    fn remove_password(&mut self, hash: PasswordHash) -> Result<(), RuleError> {
        let at = self.passwords.iter().position(|known| *known == hash);
        self.passwords.remove(at.ok_or(RuleError::NoSuchPassword)?);
        Ok(())
    }

    /// Checks whether this user may make a request in database `db`.
    ///
    /// # Errors
    /// If no selector allows the whole request. The error comes from the selector that came closest to allowing it.
    pub fn check<'a>(&self, called: &Spec, request: Args<'a>, db: u8) -> Result<(), Denied<'a>> {
        if self.is_free {
            return Ok(());
        }
        let keys = called.keys_of(request);
        let mut closest = Denied::Command;
        for selector in self.all_selectors() {
            match selector.check(called, request, db, &keys) {
                Ok(()) => return self.check_implied(called, db),
                Err(denied) => closest = closest.max(denied),
            }
        }
        Err(closest)
    }

    /// STATUSJSON shows the figures of INFO and the addresses and names of clients, so it also needs permission for
    /// INFO and CLIENT LIST.
    fn check_implied(&self, called: &Spec, db: u8) -> Result<(), Denied<'static>> {
        if called.name != "statusjson" {
            return Ok(());
        }
        ["info", "client|list"].into_iter().try_for_each(|name| {
            self.check(Spec::named(name.as_bytes()).expect("the table has it"), Args::NONE, db)
        })
    }

    /// Whether the names of all keys of a database may be shown to this user.
    #[must_use]
    pub fn sees_all(&self, db: u8) -> bool {
        self.is_free || self.all_selectors().any(|one| one.may_use(db) && one.may_access_all())
    }

    /// Whether the name of a key may be shown to this user.
    #[must_use]
    pub fn sees(&self, db: u8, key: &[u8]) -> bool {
        self.all_selectors().any(|one| one.may_use(db) && one.may_access(key, Access::Look))
    }

    /// Whether the user may be subscribed to the Pub/Sub channel or pattern `name`.
    #[must_use]
    pub fn may_hear(&self, topic: Topic, name: &[u8]) -> bool {
        self.all_selectors().any(|selector| selector.may_hear(topic, name))
    }

    #[must_use]
    pub fn may_use(&self, db: u8) -> bool {
        self.all_selectors().any(|selector| selector.may_use(db))
    }

    fn all_selectors(&self) -> impl Iterator<Item = &Selector> {
        std::iter::once(&self.root).chain(&self.selectors)
    }

    /// Returns the selectors that allow a request that names no keys.
    fn selectors_for(&self, db: StrongDb, request: Args<'_>) -> Vec<&Selector> {
        let Ok(called) = Spec::of(request) else { return Vec::new() };
        self.all_selectors()
            .filter(|one| one.check(called, request, db.number(), &[]).is_ok())
            .collect()
    }

    fn all_selectors_mut(&mut self) -> impl Iterator<Item = &mut Selector> {
        std::iter::once(&mut self.root).chain(&mut self.selectors)
    }

    fn flags(&self) -> impl Iterator<Item = &'static str> {
        let sanitize = match self.skips_sanitize {
            None => None,
            Some(true) => Some("skip-sanitize-payload"),
            Some(false) => Some("sanitize-payload"),
        };
        let on = if self.on { "on" } else { "off" };
        [Some(on), self.nopass.then_some("nopass"), sanitize].into_iter().flatten()
    }

    /// Returns rules that turn a new user into this one. Passwords appear only as hashes.
    #[must_use]
    pub fn rules(&self) -> Vec<u8> {
        let mut rules: Vec<Vec<u8>> = self.flags().map(|flag| flag.as_bytes().to_vec()).collect();
        rules.extend(self.passwords.iter().map(|hash| format!("#{}", hash.hex()).into_bytes()));
        self.with_selectors(rules)
    }

    /// Returns the user's name and selectors as text, for the node that runs a script on the user's behalf.
    #[must_use]
    pub fn permissions(&self) -> Vec<u8> {
        self.with_selectors(vec![self.name.to_vec()])
    }

    /// Reads what [`User::permissions`] has written.
    #[must_use]
    pub fn with_permissions(permissions: &[u8]) -> Option<Self> {
        let (name, rules) = permissions.split_at(memchr::memchr(b' ', permissions)?);
        Self::with_rules(name, rules).ok()
    }

    fn with_selectors(&self, mut words: Vec<Vec<u8>>) -> Vec<u8> {
        words.push(self.root.rules());
        words.extend(
            self.selectors.iter().map(|selector| [b"(", &selector.rules()[..], b")"].concat()),
        );
        words.join(&b' ')
    }

    /// Answers ACL GETUSER.
    pub fn show(&self, reply: &mut ReplyWriter<'_>) {
        reply.map(6 + usize::from(self.root.database_rules().is_some()));
        reply.bulk(b"flags");
        reply.set(self.flags().count());
        self.flags().for_each(|flag| reply.bulk(flag.as_bytes()));
        reply.bulk(b"passwords");
        reply.array(self.passwords.len());
        self.passwords.iter().for_each(|hash| reply.bulk(hash.hex().as_bytes()));
        show_selector(&self.root, reply);
        reply.bulk(b"selectors");
        reply.array(self.selectors.len());
        for selector in &self.selectors {
            reply.map(3 + usize::from(selector.database_rules().is_some()));
            show_selector(selector, reply);
        }
    }
}

fn allow_prefixes(selectors: &[&Selector], prefixes: &[Vec<u8>], access: Access) -> bool {
    prefixes
        .iter()
        .all(|prefix| selectors.iter().any(|one| one.may_access_all_with(prefix, access)))
}

fn show_selector(selector: &Selector, reply: &mut ReplyWriter<'_>) {
    reply.bulk(b"commands");
    reply.bulk(selector.commands.rules().as_bytes());
    reply.bulk(b"keys");
    reply.bulk(&selector.key_rules());
    reply.bulk(b"channels");
    reply.bulk(&selector.channel_rules());
    if let Some(databases) = selector.database_rules() {
        reply.bulk(b"databases");
        reply.bulk(databases.as_bytes());
    }
}

impl Rights for User {
    fn readable_keys(&self, db: StrongDb, request: Args<'_>) -> KeyFilter {
        let selectors = Vec::from_iter(self.selectors_for(db, request).into_iter().cloned());
        Box::new(move |key| selectors.iter().any(|one| one.may_access(key, Access::Read)))
    }

    fn reads_prefixes(&self, db: StrongDb, request: Args<'_>, prefixes: &[Vec<u8>]) -> bool {
        allow_prefixes(&self.selectors_for(db, request), prefixes, Access::Read)
    }

    fn updates_prefixes(&self, db: StrongDb, request: Args<'_>, prefixes: &[Vec<u8>]) -> bool {
        allow_prefixes(&self.selectors_for(db, request), prefixes, Access::Update)
    }

    fn fingerprint(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.permissions())
    }

    fn sees(&self, db: StrongDb, key: &[u8]) -> bool {
        self.sees(db.number(), key)
    }

    fn may_use(&self, db: StrongDb) -> bool {
        self.may_use(db.number())
    }

    /// A single selector must allow both the request and reading all keys. Otherwise the commands of one selector could
    /// read the keys of another.
    fn reads_all_in(&self, db: StrongDb, request: Args<'_>) -> bool {
        Spec::of(request).is_ok_and(|called| {
            let keys = called.keys_of(request);
            let allows = |one: &Selector| one.check(called, request, db.number(), &keys).is_ok();
            self.all_selectors().any(|one| one.may_read_all() && allows(one))
        })
    }
}
