//! Users, and what each may do, by the rules of Redis' ACL.
//!
//! A [`User`] is made of rules ([`User::apply`]), and writes them again for lists and for the log.
//! [`User::check`] decides whether a request may be carried out. The connection asks before anything
//! happens, and a script before each of its commands.

mod absent;
mod commands;
mod log;
mod password;
mod rules;
mod selector;
mod user;
mod users;

pub use log::{AclLog, Context, Denial};
pub use password::{PasswordHash, Passwords};
pub use rules::{RuleError, WrongRules};
pub use selector::Denied;
pub use user::User;
pub use users::{DEFAULT_USER, Login, LoginError, Users, WRONG_PASSWORD};

#[cfg(test)]
mod stored_tests;
#[cfg(test)]
mod tests;
