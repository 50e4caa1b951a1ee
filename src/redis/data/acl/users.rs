//! The users of a cluster, and which user a connection is logged in as.

use std::{collections::BTreeMap, sync::Arc};

use super::{password::PasswordHash, user::User};

/// The user of connections that have not logged in, provided that it needs no password.
pub const DEFAULT_USER: &[u8] = b"default";

/// The error reply to a failed login.
pub const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";

/// The user that a connection is logged in as.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Login {
    /// The default user, as long as it is unrestricted.
    #[default]
    Default,
    /// The connection must log in first.
    Nobody,
    User(Arc<User>),
}

/// Why a login failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginError {
    /// A password was given without a user name, and the default user has no password.
    NoPassword,
    /// The password is wrong, or the user does not exist or is off.
    Wrong,
}

impl Login {
    /// Handles AUTH where no users are configured: the default user accepts any password.
    ///
    /// # Errors
    /// If `user` is missing or is not the default user.
    pub fn without_users(user: Option<&[u8]>) -> Result<Self, LoginError> {
        match user {
            None => Err(LoginError::NoPassword),
            Some(DEFAULT_USER) => Ok(Self::Default),
            Some(_) => Err(LoginError::Wrong),
        }
    }

    /// The name of the user; empty before a login.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        match self {
            Self::Default => DEFAULT_USER,
            Self::Nobody => b"",
            Self::User(user) => user.name(),
        }
    }

    /// Returns the name for [`Credentials`](super::Credentials).
    #[inline]
    #[must_use]
    pub fn shared_name(&self) -> Option<Arc<[u8]>> {
        if let Self::User(user) = self { Some(Arc::clone(&user.name)) } else { None }
    }

    /// Returns the user if its permissions are restricted.
    #[must_use]
    pub fn limited(&self) -> Option<&Arc<User>> {
        match self {
            Self::User(user) if !user.is_free() => Some(user),
            _ => None,
        }
    }
}

/// All users. There is always one named `default`.
#[derive(Clone, Debug, Hash)]
pub struct Users {
    by_name: BTreeMap<Box<[u8]>, Arc<User>>,
    /// The default user as it is before any rule changes it.
    initial: Arc<User>,
}

impl Default for Users {
    fn default() -> Self {
        Self::new(None)
    }
}

impl Users {
    /// The users of a new cluster: only the default user, with this password.
    #[must_use]
    pub fn new(password: Option<&[u8]>) -> Self {
        let initial = Arc::new(User::free(DEFAULT_USER, password.map(PasswordHash::of)));
        let by_name = BTreeMap::from([(DEFAULT_USER.into(), Arc::clone(&initial))]);
        Self { by_name, initial }
    }

    /// Sets the password that the default user gets the next time that [`Users::remove`] resets it.
    pub fn set_initial(&mut self, password: Option<&[u8]>) {
        self.initial = Self::new(password).initial;
    }

    /// Whether the default user is on, and no longer accepts the password that it would get by a reset.
    #[must_use]
    pub fn refuses_initial_password(&self) -> bool {
        let user = self.default_user();
        user.is_on() && self.initial.passwords.iter().any(|hash| !user.accepts_hash(hash))
    }

    /// Adds or replaces a user.
    pub fn put(&mut self, user: User) {
        self.by_name.insert(user.name().into(), Arc::new(user));
    }

    /// Removes a user and returns whether it existed. The default user is reset to its initial state instead, and the
    /// result is false.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        if name == DEFAULT_USER {
            self.by_name.insert(name.into(), Arc::clone(&self.initial));
            return false;
        }
        self.by_name.remove(name).is_some()
    }

    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.by_name.get(name)
    }

    #[must_use]
    pub fn default_user(&self) -> &Arc<User> {
        self.get(DEFAULT_USER).unwrap_or(&self.initial)
    }

    /// Returns the default user as it is before any rule changes it.
    #[must_use]
    pub fn initial(&self) -> &User {
        &self.initial
    }

    /// Iterates over the users in name order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<User>> {
        self.by_name.values()
    }

    /// The rules of all users, as ACL LIST shows them.
    pub fn lines(&self) -> impl ExactSizeIterator<Item = Vec<u8>> {
        self.iter().map(|user| [b"user ", user.name(), b" ", &user.rules()[..]].concat())
    }

    /// Returns the login state of a connection that has not logged in.
    #[must_use]
    pub fn before_login(&self) -> Login {
        let user = self.default_user();
        if user.is_open() { Self::login_of(user) } else { Login::Nobody }
    }

    /// Logs in with a password.
    ///
    /// # Errors
    /// If the name or password is wrong. The check takes just as long if the user does not exist.
    pub fn log_in(&self, name: Option<&[u8]>, password: &[u8]) -> Result<Login, LoginError> {
        if name.is_none() && self.default_user().takes_any_password() {
            return Err(LoginError::NoPassword);
        }
        let user = self.get(name.unwrap_or(DEFAULT_USER));
        let right = user.unwrap_or(&self.initial).accepts(password);
        user.filter(|_| right).map(Self::login_of).ok_or(LoginError::Wrong)
    }

    /// Logs in a client that has already proved that it is the user `name`. Returns `None` if that user does not exist
    /// or is off.
    #[must_use]
    pub fn proved(&self, name: &[u8]) -> Option<Login> {
        self.get(name).filter(|user| user.is_on()).map(Self::login_of)
    }

    /// Logs in with a password on a connection that has the certificate of the user `holder`. The connection can't
    /// switch to another user who needs no password, because certificates may be the only protection of the default
    /// user.
    ///
    /// # Errors
    /// As [`Users::log_in`], and for another user who needs no password.
    pub fn log_in_from(
        &self,
        holder: &[u8],
        name: Option<&[u8]>,
        password: &[u8],
    ) -> Result<Login, LoginError> {
        let login = self.log_in(name, password)?;
        let is_open = self.get(login.name()).is_some_and(|user| user.is_open());
        if is_open && login.name() != holder { Err(LoginError::Wrong) } else { Ok(login) }
    }

    /// Returns `login` with the current rules of its user, or `None` if that user has been removed.
    #[must_use]
    pub fn renewed(&self, login: &Login) -> Option<Login> {
        match login {
            Login::Nobody => Some(Login::Nobody),
            Login::Default | Login::User(_) => self.get(login.name()).map(Self::login_of),
        }
    }

    fn login_of(user: &Arc<User>) -> Login {
        if user.name() == DEFAULT_USER && user.is_free() {
            return Login::Default;
        }
        Login::User(Arc::clone(user))
    }
}
