//! Credentials: fixed keys, or temporary ones that STS issues for a web identity token.

use std::{
    fs,
    io::{self, ErrorKind},
    sync::{Mutex, PoisonError},
    time::{Duration, SystemTime},
};

use jiff::Timestamp;
use rusty_s3::Credentials;
use ureq::Agent;
use url::Url;

use crate::http::{Reply, Variables, XML_SIZE_MAX, malformed, text};

/// The pause after a failed renewal, while the old credentials are still valid.
const RENEWAL_PAUSE: Duration = Duration::from_secs(60);
const NO_LOGIN: &str = "S3 needs a login: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
    AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN";

pub(crate) enum Login {
    Keys(Credentials),
    WebIdentity(Box<WebIdentity>),
}

pub(crate) struct WebIdentity {
    agent: Agent,
    endpoint: Url,
    role: String,
    session_name: String,
    /// Read again for each renewal, because Kubernetes replaces the token.
    token_file: String,
    issued: Mutex<Option<Issued>>,
}

struct Issued {
    credentials: Credentials,
    renew_at: SystemTime,
    expires_at: SystemTime,
}

impl Login {
    pub(crate) fn new(variables: Variables<'_>, timeout: Duration) -> io::Result<Self> {
        let pair = |first, second| variables.value(first).zip(variables.value(second));
        if let Some((key, secret)) = pair("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY") {
            return Ok(Self::Keys(match variables.value("AWS_SESSION_TOKEN") {
                Some(token) => Credentials::new_with_token(key, secret, token),
                None => Credentials::new(key, secret),
            }));
        }
        let Some((token_file, role)) = pair("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN") else {
            return Err(io::Error::new(ErrorKind::PermissionDenied, NO_LOGIN));
        };
        let endpoint = variables.endpoint("sts")?;
        Ok(Self::WebIdentity(Box::new(WebIdentity {
            agent: variables.agent(&endpoint, timeout)?,
            endpoint,
            role,
            session_name: variables
                .value("AWS_ROLE_SESSION_NAME")
                .unwrap_or_else(|| "quorate".to_owned()),
            token_file,
            issued: Mutex::new(None),
        })))
    }

    pub(crate) fn credentials(&self) -> io::Result<Credentials> {
        match self {
            Self::Keys(credentials) => Ok(credentials.clone()),
            Self::WebIdentity(identity) => identity.credentials(),
        }
    }
}

impl WebIdentity {
    /// Renews the credentials when half of their lifetime has passed.
    fn credentials(&self) -> io::Result<Credentials> {
        let mut issued = self.issued.lock().unwrap_or_else(PoisonError::into_inner);
        let now = SystemTime::now();
        let Some(valid) = issued.as_mut().filter(|issued| now < issued.expires_at) else {
            return Ok(issued.insert(self.assume_role(now)?).credentials.clone());
        };
        if now >= valid.renew_at {
            match self.assume_role(now) {
                Ok(renewed) => *valid = renewed,
                Err(_) => valid.renew_at = now + RENEWAL_PAUSE,
            }
        }
        Ok(valid.credentials.clone())
    }

    fn assume_role(&self, now: SystemTime) -> io::Result<Issued> {
        let token = fs::read_to_string(&self.token_file).map_err(|error| {
            let text = format!("can't read AWS_WEB_IDENTITY_TOKEN_FILE: {error}");
            io::Error::new(ErrorKind::PermissionDenied, text)
        })?;
        let sent = self.agent.post(self.endpoint.as_str()).send_form([
            ("Action", "AssumeRoleWithWebIdentity"),
            ("Version", "2011-06-15"),
            ("RoleArn", &self.role),
            ("RoleSessionName", &self.session_name),
            ("WebIdentityToken", token.trim()),
        ]);
        let reply = Reply::read("STS", sent, XML_SIZE_MAX).map_err(|error| match error.kind() {
            // The caller would take this kind for a missing object.
            ErrorKind::NotFound => {
                io::Error::other("STS is not at this URL; set AWS_ENDPOINT_URL_STS")
            }
            _ => error,
        })?;
        let xml = reply.xml("AssumeRoleWithWebIdentityResponse")?;
        let field = |name| text(xml.root(), name).map(str::trim).ok_or_else(malformed);
        let expiry: Timestamp = field("Expiration")?.parse().map_err(|_| malformed())?;
        let expires_at =
            SystemTime::UNIX_EPOCH + Duration::from_millis(expiry.as_millisecond().max(0) as u64);
        let (key, secret) = (field("AccessKeyId")?, field("SecretAccessKey")?);
        Ok(Issued {
            credentials: Credentials::new_with_token(key, secret, field("SessionToken")?),
            renew_at: now + expires_at.duration_since(now).unwrap_or_default() / 2,
            expires_at,
        })
    }
}
