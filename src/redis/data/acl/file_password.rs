//! The default user follows the password file until a command sets a password for it, even if it has stored rules.
//!
//! Such rules begin with a mark, and have the password that the file had when they were stored. The mark adds a hash
//! and removes it again, so earlier releases and Redis read the rules without an error, and use that password.

use super::{user::User, users::DEFAULT_USER};

const MARK: &[u8] = b"#0000000000000000000000000000000000000000000000000000000000000000 \
    !0000000000000000000000000000000000000000000000000000000000000000 ";

/// Whether the stored rules of the default user leave its password to the password file.
#[must_use]
pub fn follows_password_file(rules: &[u8]) -> bool {
    rules.starts_with(MARK)
}

/// Returns the rules of a default user with the mark that leaves its password to the password file.
#[must_use]
pub fn following_password_file(rules: &[u8]) -> Vec<u8> {
    [MARK, rules].concat()
}

/// Whether a user has no password of its own after these words of ACL SETUSER. `followed` is whether that was so
/// before. Words that copy a user with the mark keep it, unless somebody has added a password to them.
pub(super) fn follows_after<'a>(
    name: &[u8],
    followed: bool,
    words: impl Iterator<Item = &'a [u8]> + Clone,
) -> bool {
    let is = |word: &[u8], rule: &str| word.eq_ignore_ascii_case(rule.as_bytes());
    let sets_password = |word: &[u8]| {
        word.first().is_some_and(|first| b"<>#!".contains(first))
            || ["nopass", "reset", "resetpass"].iter().any(|rule| is(word, rule))
    };
    let mark = MARK.trim_ascii_end().split(|byte| *byte == b' ');
    let copied = words.clone().skip_while(|word| is(word, "reset"));
    let mut passwords = copied.clone().skip(2).filter(|word| sets_password(word));
    let has_mark = copied.take(2).eq(mark)
        && passwords.next().is_none_or(|word| word.starts_with(b"#") || is(word, "nopass"))
        && passwords.next().is_none();
    name == DEFAULT_USER && (has_mark || (followed && !words.into_iter().any(sets_password)))
}

impl User {
    /// Returns the user of the stored `rules`, with the password of `initial` if they leave it to the password file.
    /// A node without such a file keeps the stored password, so that no restart opens it.
    #[must_use]
    pub fn with_file_password(self, rules: &[u8], initial: &Self) -> Self {
        let applies = *self.name == *DEFAULT_USER && follows_password_file(rules);
        if applies && !initial.takes_any_password() { self.with_password_of(initial) } else { self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::{AclFile, Edit, EditTarget, Users};
    use base::{record::Version, shards::Catalog};

    /// Applies each line as ACL SETUSER default at a node whose file has the password `first`. Returns the stored
    /// rules.
    fn stored(lines: &[&str]) -> Vec<u8> {
        let (mut users, initial) =
            (Catalog::default(), Users::new(Some(b"first")).initial().rules());
        for (stamp, line) in (1..).zip(lines) {
            let rules = line.split(' ').map(|word| word.as_bytes().into()).collect();
            let edit = Edit::Set { name: DEFAULT_USER.into(), rules };
            let target = EditTarget {
                users: &users,
                initial: &initial,
                by_certificate: true,
                is_sharded: false,
            };
            let (_, rules) = edit.updates(&target).expect("valid rules").remove(0);
            users.merge(DEFAULT_USER, Version::NONE.with_tag(stamp), rules.as_deref());
        }
        users.value(DEFAULT_USER).expect("it is stored").to_vec()
    }

    /// Returns whether a node whose file has `password` accepts `first`, and `second`.
    fn accepted(rules: &[u8], password: Option<&[u8]>) -> [bool; 2] {
        let user = User::with_rules(DEFAULT_USER, rules).expect("valid rules");
        let user = user.with_file_password(rules, Users::new(password).initial());
        [user.accepts(b"first"), user.accepts(b"second")]
    }

    #[test]
    fn the_file_counts_until_a_rule_is_about_passwords() {
        let rules = stored(&["-flushall", "resetchannels &news (+get ~a*)"]);
        assert_eq!(accepted(&rules, Some(b"second")), [false, true]);
        assert_eq!(accepted(&rules, None), [true, false], "as in an earlier release");
        for rule in [">first", ">third", "RESETPASS >first", "reset on >first +@all"] {
            let rules = stored(&["-flushall", rule, "-keys"]);
            assert_eq!(accepted(&rules, Some(b"second")), [true, false], "{rule}");
        }
        for rule in ["nopass", "<first", "resetpass"] {
            assert!(!follows_password_file(&stored(&["-flushall", rule])), "{rule}");
        }
    }

    #[test]
    fn a_copy_of_the_rules_follows_the_file_unless_it_gets_a_password() {
        let rules = String::from_utf8(stored(&["-flushall"])).expect("text");
        for (more, follows) in [("", true), (" >third", false)] {
            let copied = stored(&[">other", &format!("reset {rules}{more}")]);
            let line = format!("user default {rules}{more}");
            let file = AclFile::parse(&line, |_| Err(String::new())).expect("a valid line");
            let saved = file.rules(DEFAULT_USER).expect("it has the line");
            assert_eq!([&copied[..], saved].map(follows_password_file), [follows; 2]);
        }
    }
}
