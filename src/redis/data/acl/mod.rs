//! Users and their permissions, following Redis' ACL rules.
//!
//! A [`User`] is built from rules ([`User::apply`]), and can be turned back into rules for listings and for the log.
//! [`User::check`] decides whether a request is allowed. A connection calls it before a request has any effect, and a
//! script calls it before each of its commands.

mod commands;
mod credentials;
mod edit;
mod file;
mod file_history;
mod file_password;
mod log;
mod password;
mod rights;
mod rules;
mod selector;
mod user;
mod users;

pub(crate) use credentials::Review;
pub use credentials::{Credentials, LoginMethod};
pub use edit::{Edit, EditTarget, Update};
pub use file::AclFile;
pub use file_history::{FileHistory, FileReport};
pub use file_password::{following_password_file, follows_password_file};
pub use log::{AclLog, Context, Denial};
pub use password::{PasswordHash, Passwords};
pub use rights::{KeyFilter, Rights};
pub use rules::{InvalidRules, REDACTED, RuleError, rule_for_log};
pub use selector::Denied;
pub use user::User;
pub use users::{DEFAULT_USER, Login, LoginError, Users, WRONG_PASSWORD};

#[cfg(test)]
mod stored_tests;
#[cfg(test)]
mod tests;
