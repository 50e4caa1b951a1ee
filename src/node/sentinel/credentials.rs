//! Who a client of the sentinel port claims to be. Only SENTINEL FAILOVER checks the claim: it takes the same right as
//! FAILOVER on the node's own port.

use crate::Proof;
use base::{
    proto::Args,
    time::{Instant, Millis},
};
use data::{
    acl::{DEFAULT_USER, PasswordHash, User, Users},
    command::Spec,
};

const NEEDS_LOGIN: &str =
    "NOAUTH SENTINEL FAILOVER needs a user who may run FAILOVER; send AUTH with its password first";
const NOT_ALLOWED: &str = "NOPERM this user has no permissions to run the 'failover' command";

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Credentials {
    /// The node's own port would take this client although the default user has no password.
    is_trusted: bool,
    /// The user of the client's certificate.
    holder: Option<Box<[u8]>>,
    /// User and password of the last AUTH.
    given: Option<(Box<[u8]>, PasswordHash)>,
}

/// Checks credentials, and keeps guessing as slow as on one connection to the node's own port.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Guard {
    /// A password was wrong, so none is checked before this time.
    closed_until: Instant,
}

impl Credentials {
    pub(crate) fn new(is_trusted: bool) -> Self {
        Self { is_trusted, ..Self::default() }
    }

    pub(super) fn on_proved(&mut self, proof: &Proof) {
        if let Proof::User(name) = proof {
            self.holder = Some(name.as_bytes().into());
        }
    }

    pub(super) fn on_auth(&mut self, user: Option<&[u8]>, password: &[u8]) {
        self.given = Some((user.unwrap_or(DEFAULT_USER).into(), PasswordHash::of(password)));
    }

    /// The user that the node's own port would let in with these credentials.
    fn user<'u>(&self, users: &'u Users) -> Option<&'u User> {
        let holder = self.holder.as_ref().and_then(|name| users.get(name)).filter(|it| it.is_on());
        if !self.is_trusted && holder.is_none() && users.default_user().is_open() {
            return None;
        }
        let user = match (&self.given, &self.holder) {
            (Some((name, password)), holder) => {
                // A certificate does not lead to another user who has no password.
                let is_other = holder.as_ref().is_some_and(|holder| holder != name);
                let user = users.get(name).filter(|user| user.accepts_hash(password));
                user.filter(|user| !(is_other && user.is_open()))
            }
            (None, Some(_)) => holder,
            (None, None) => Some(users.default_user()).filter(|user| user.is_open()),
        };
        user.map(|user| &**user)
    }
}

impl Guard {
    /// Whether the client may run FAILOVER. A wrong password closes the guard for `pause`. `request` is the client's.
    pub(crate) fn check(
        &mut self,
        (now, pause): (Instant, Millis),
        (credentials, request): (&Credentials, Args<'_>),
        users: &Users,
    ) -> Result<(), &'static str> {
        let has_password = credentials.given.is_some();
        if has_password && now < self.closed_until {
            return Err(NEEDS_LOGIN);
        }
        let Some(user) = credentials.user(users) else {
            if has_password {
                self.closed_until = now + pause;
            }
            return Err(NEEDS_LOGIN);
        };
        let may_run = |spec: &Spec| spec.name == "failover" && user.check(spec, request, 0).is_ok();
        Spec::all().any(may_run).then_some(()).ok_or(NOT_ALLOWED)
    }
}
