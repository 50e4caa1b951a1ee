//! The users of an ACL file, which has one line `user NAME RULE...` for each, as in Redis.
//!
//! Words are never quoted. Empty lines and lines that begin with `#` are skipped. Errors never quote a password.

use std::{collections::BTreeMap, fmt, sync::Arc};

use sha2::{Digest as _, Sha256};

use super::{
    file_password::{following_password_file, follows_after},
    rules::{InvalidRules, REDACTED, is_split, rule_for_log},
    user::User,
    users::DEFAULT_USER,
};
use base::record::{
    KEY_SIZE_MAX,
    fields::{Body, Fields},
};

/// The start of the only rule that Redis lacks. It adds the password in the named file.
const PASSWORD_FILE: &str = "password-file=";
/// Maximum size of one user's words, in bytes. The time to check them is quadratic.
const LINE_SIZE_MAX: usize = 64 * 1024;
/// Maximum size of all names and stored rules, in bytes. Each member keeps them in one record.
const SIZE_MAX: usize = 4 * 1024 * 1024;

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct AclFile {
    /// A hash of the words as they were written, so that it is the same in a release that stores rules differently.
    /// Comments, spacing and the order of the lines don't count.
    digest: u128,
    users: Arc<RulesByName>,
    /// Whether the text has comments and no user. Other nodes are not told.
    has_only_comments: bool,
}

type RulesByName = BTreeMap<Box<[u8]>, Box<[u8]>>;

impl AclFile {
    /// Parses a file. `read_password` gets the path of each rule `password-file=PATH`.
    ///
    /// # Errors
    /// With the number of a wrong line, and the reason.
    pub fn parse(
        text: &str,
        mut read_password: impl FnMut(&str) -> Result<Vec<u8>, String>,
    ) -> Result<Self, String> {
        let mut lines = Vec::new();
        for (number, line) in (1..).zip(text.lines()) {
            let mut words = line.split_ascii_whitespace();
            let Some(first) = words.next().filter(|word| !word.starts_with('#')) else { continue };
            if !first.eq_ignore_ascii_case("user") {
                return Err(format!("line {number}: it must begin with the word user"));
            }
            let mut resolved = Vec::from_iter(words.next().map(Vec::from));
            for word in words {
                resolved.push(match word.strip_prefix(PASSWORD_FILE).map(&mut read_password) {
                    Some(Ok(password)) => [b">", &password[..]].concat(),
                    Some(Err(why)) => return Err(format!("line {number}: {why}")),
                    None => word.into(),
                });
            }
            lines.push((number, resolved));
        }
        let has_only_comments = lines.is_empty() && !text.trim_ascii().is_empty();
        Ok(Self { has_only_comments, ..Self::of_users(lines)? })
    }

    /// Builds the users from the number of each line, and its words after `user`.
    ///
    /// # Errors
    /// With the number of the first wrong line, and the reason.
    pub fn of_users(
        lines: impl IntoIterator<Item = (usize, Vec<Vec<u8>>)>,
    ) -> Result<Self, String> {
        let (mut users, mut digest, mut size) = (RulesByName::new(), 0, 0);
        for (number, words) in lines {
            let user = parse_user(&words).map_err(|why| format!("line {number}: {why}"))?;
            let follows =
                follows_after(user.name(), false, words.iter().skip(1).map(Vec::as_slice));
            let rules = if follows { following_password_file(&user.rules()) } else { user.rules() };
            size += user.name().len() + rules.len();
            if size > SIZE_MAX {
                return Err(format!("line {number}: all users may take {} MiB", SIZE_MAX >> 20));
            }
            if users.insert(user.name().into(), rules.into()).is_some() {
                let name = user.name().escape_ascii();
                return Err(format!("line {number}: Duplicate user '{name}' found"));
            }
            let hash = Sha256::digest(words.join(&0));
            digest ^= Fields::of(&hash).u128().expect("the hash has 32 bytes");
        }
        Ok(Self { digest, users: Arc::new(users), has_only_comments: false })
    }

    #[must_use]
    pub const fn digest(&self) -> u128 {
        self.digest
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    /// Whether the file has neither a user nor a comment, as in the moment in which an editor rewrites it.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        self.users.is_empty() && !self.has_only_comments
    }

    /// Returns the name and the [stored rules](User::rules) of each user.
    pub fn users(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.users.iter().map(|(name, rules)| (&**name, &**rules))
    }

    #[must_use]
    pub fn rules(&self, name: &[u8]) -> Option<&[u8]> {
        self.users.get(name).map(|rules| &**rules)
    }

    /// Returns the default user, if the file has a line for it.
    #[must_use]
    pub fn default_user(&self) -> Option<User> {
        User::with_rules(DEFAULT_USER, self.rules(DEFAULT_USER)?).ok()
    }

    pub fn encode<'o>(&self, out: Body<'o>) -> Body<'o> {
        let out = out.u128(self.digest).u32(self.users.len() as u32);
        self.users().fold(out, |out, (name, rules)| out.long(name).long(rules))
    }

    pub fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        let (digest, mut users) = (fields.u128()?, RulesByName::new());
        for _ in 0..fields.u32()? {
            let (name, rules) = (fields.long()?, fields.long()?);
            let is_sorted = users.last_key_value().is_none_or(|(last, _)| **last < *name);
            if !is_sorted || !is_name(name) || rules.is_empty() {
                return None;
            }
            users.insert(name.into(), rules.into());
        }
        Some(Self { digest, users: Arc::new(users), has_only_comments: false })
    }
}

/// Leaves out the rules and the digest, from which passwords could be guessed.
impl fmt::Debug for AclFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AclFile with {} users", self.users.len())
    }
}

fn parse_user(words: &[Vec<u8>]) -> Result<User, String> {
    let Some((name, rules)) = words.split_first().filter(|(name, _)| is_name(name)) else {
        return Err(
            "the word user must be followed by a name, without spaces or null characters".into()
        );
    };
    if words.iter().map(Vec::len).sum::<usize>() > LINE_SIZE_MAX {
        return Err(format!("it is longer than {LINE_SIZE_MAX} bytes"));
    }
    let mut user = User::new(name);
    match user.apply(rules.iter().map(Vec::as_slice)) {
        Ok(()) => Ok(user),
        Err(InvalidRules::Rule { rule, error }) => {
            let rule = rule_for_log(rule.as_bytes()).unwrap_or_else(|| REDACTED.into());
            Err(format!("Error in applying operation '{}': {error}", rule.escape_debug()))
        }
        Err(InvalidRules::Unmatched { .. }) => Err("Unmatched parenthesis in a selector".into()),
        Err(wrong @ (InvalidRules::TooLong | InvalidRules::Unstorable)) => Err(wrong.to_string()),
    }
}

fn is_name(name: &[u8]) -> bool {
    (1..=KEY_SIZE_MAX).contains(&name.len()) && !is_split(name)
}
