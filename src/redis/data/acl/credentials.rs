//! How a client has logged in. Its requests carry this, so that they can be checked again where they run (U2).

use std::sync::Arc;

use super::{
    file_password::follows_password_file, password::PasswordHash, user::User, users::DEFAULT_USER,
};
use base::{
    probe::{Mutant, planted},
    record::{
        fields::{Body, Fields},
        hlc_ms,
    },
    shards::{Catalog, creation_key},
};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Credentials {
    /// The stamp of the users against which the client's node has checked the requests.
    pub stamp: u64,
    /// The name of the user. `None` stands for the default user.
    pub name: Option<Arc<[u8]>>,
    /// The time of the login, in Unix milliseconds.
    pub login_ms: u64,
    pub method: LoginMethod,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LoginMethod {
    Certificate,
    /// The user needed no password.
    Open,
    Password(PasswordHash),
}

/// What newer users mean for a client.
#[derive(Clone, Debug)]
pub(crate) enum Review {
    Changed(Arc<User>),
    /// The user was deleted, or the login succeeded only because the client's node had missed a change.
    Revoked,
    Unchanged,
}

impl Review {
    pub(crate) fn user(&self) -> Option<&User> {
        if let Self::Changed(user) = self { Some(user) } else { None }
    }
}

impl Credentials {
    /// For requests that are never checked again, such as those of a standby's feeder.
    pub const FINAL: Self =
        Self { stamp: u64::MAX, name: None, login_ms: 0, method: LoginMethod::Open };

    /// Returns what has happened to the user. `users_after` returns the users if they are newer than a stamp.
    #[inline]
    pub(crate) fn review<'u>(
        &self,
        users_after: impl FnOnce(u64) -> Option<&'u Catalog>,
    ) -> Review {
        match users_after(self.stamp) {
            Some(users) if !planted(Mutant::TrustsOutdatedUsers) => self.compare(users),
            Some(_) | None => Review::Unchanged,
        }
    }

    #[cold]
    fn compare(&self, users: &Catalog) -> Review {
        let name = self.name.as_deref().unwrap_or(DEFAULT_USER);
        let Some(rules) = users.value(name) else {
            return if name == DEFAULT_USER { Review::Unchanged } else { Review::Revoked };
        };
        let version = users.version(name);
        if version.tag() <= self.stamp {
            return Review::Unchanged;
        } else if name != DEFAULT_USER && users.version(&creation_key(name)).tag() > self.stamp {
            return Review::Revoked;
        }
        let Ok(user) = User::with_rules(name, rules) else { return Review::Revoked };
        let is_accepted = match &self.method {
            LoginMethod::Certificate => user.is_on(),
            // The client's node has compared the password with its own file.
            LoginMethod::Open | LoginMethod::Password(_) if follows_password_file(rules) => {
                user.is_on()
            }
            LoginMethod::Open => user.is_open(),
            LoginMethod::Password(hash) => user.accepts_hash(hash),
        };
        // As in Redis, a new password does not end earlier logins.
        if is_accepted || self.login_ms <= hlc_ms(version.hlc()) {
            Review::Changed(Arc::new(user))
        } else {
            Review::Revoked
        }
    }

    /// Appends the credentials, after their size.
    pub(crate) fn encode<'o>(&self, out: Body<'o>) -> Body<'o> {
        let name = self.name.as_deref().unwrap_or_default();
        let (method, hash) = match &self.method {
            LoginMethod::Open => (0, &[][..]),
            LoginMethod::Certificate => (1, &[][..]),
            LoginMethod::Password(hash) => (2, &hash.0[..]),
        };
        let size = 2 * size_of::<u64>() + 1 + hash.len() + name.len();
        out.u32(size as u32).u64(self.stamp).u64(self.login_ms).u8(method).rest(hash).rest(name)
    }

    /// Reads what [`Credentials::encode`] has written after the size.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields::of(bytes);
        let (stamp, login_ms) = (fields.u64()?, fields.u64()?);
        let method = match fields.u8()? {
            0 => LoginMethod::Open,
            1 => LoginMethod::Certificate,
            2 => {
                let hash = fields.bytes(size_of::<PasswordHash>())?.try_into().ok()?;
                LoginMethod::Password(PasswordHash(hash))
            }
            _ => return None,
        };
        let name = Some(fields.rest()?).filter(|name| !name.is_empty()).map(Arc::from);
        Some(Self { stamp, name, login_ms, method })
    }
}
