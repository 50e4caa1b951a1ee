//! All users of a cluster, and who a connection is.

use std::{collections::BTreeMap, sync::Arc};

use super::{password::PasswordHash, user::User};

/// Whoever has not logged in is this user, if it needs no password.
pub const DEFAULT_USER: &[u8] = b"default";

/// The answer to a failed login.
pub const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";

/// Who a connection is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Login {
    /// The default user, while it may do everything.
    #[default]
    Default,
    /// It must log in first.
    Nobody,
    User(Arc<User>),
}

/// Why nobody was logged in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginError {
    /// A password was given alone, and the default user has none.
    NoPassword,
    /// The password is wrong, or the user does not exist or is off.
    Wrong,
}

impl Login {
    /// AUTH where there are no users: the default user takes any password.
    ///
    /// # Errors
    /// For any other user.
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

    /// The user, unless it may do everything.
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
    /// The default user until a rule changes it.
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

    /// Gives the default user another password from the next [`Users::remove`] of it on.
    pub fn set_initial(&mut self, password: Option<&[u8]>) {
        self.initial = Self::new(password).initial;
    }

    /// Adds or replaces a user.
    pub fn put(&mut self, user: User) {
        self.by_name.insert(user.name().into(), Arc::new(user));
    }

    /// Removes a user; the default user is as at first again. Returns whether it was there.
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

    /// The default user.
    #[must_use]
    pub fn default_user(&self) -> &Arc<User> {
        self.get(DEFAULT_USER).unwrap_or(&self.initial)
    }

    /// The default user as it is until a rule changes it.
    #[must_use]
    pub fn initial(&self) -> &User {
        &self.initial
    }

    /// By name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<User>> {
        self.by_name.values()
    }

    /// Whether nobody could change users any more if those that `goes` names were removed, and `new` were
    /// added. See [`User::is_administrator`].
    #[must_use]
    pub fn would_lock_out(
        &self,
        goes: impl Fn(&[u8]) -> bool,
        new: Option<&User>,
        by_certificate: bool,
    ) -> bool {
        let staying = self.iter().map(|user| &**user).filter(|user| !goes(user.name()));
        !new.into_iter().chain(staying).any(|user| user.is_administrator(by_certificate))
    }

    /// The rules of all users, as ACL LIST shows them.
    pub fn lines(&self) -> impl ExactSizeIterator<Item = Vec<u8>> {
        self.iter().map(|user| [b"user ", user.name(), b" ", &user.rules()[..]].concat())
    }

    /// Who a connection is that has not logged in.
    #[must_use]
    pub fn before_login(&self) -> Login {
        let user = self.default_user();
        if user.is_open() { Self::login_of(user) } else { Login::Nobody }
    }

    /// Logs in with a password.
    ///
    /// # Errors
    /// If that is wrong. It takes as long if the user does not exist.
    pub fn log_in(&self, name: Option<&[u8]>, password: &[u8]) -> Result<Login, LoginError> {
        if name.is_none() && self.default_user().takes_any_password() {
            return Err(LoginError::NoPassword);
        }
        let user = self.get(name.unwrap_or(DEFAULT_USER));
        let right = user.unwrap_or(&self.initial).accepts(password);
        user.filter(|_| right).map(Self::login_of).ok_or(LoginError::Wrong)
    }

    /// Logs in whoever has proved to be this user.
    #[must_use]
    pub fn proved(&self, name: &[u8]) -> Option<Login> {
        self.get(name).filter(|user| user.is_on()).map(Self::login_of)
    }

    /// Logs in with a password on a connection that has the certificate of `holder`. It can't become
    /// another user who has no password: nothing but certificates may protect the default user.
    ///
    /// # Errors
    /// As [`Users::log_in`], and for such a user.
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

    /// The present state of who a connection is; none if that user is gone.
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
