//! Credentials: fixed keys, or the temporary ones of a role.
//!
//! The sources are tried in the order of Amazon's SDKs: keys, a web identity token that STS accepts, and the agent that
//! ECS and EKS Pod Identity run beside a container. A service is asked only if a variable names it.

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

use crate::{
    http::{Reply, Variables, XML_SIZE_MAX, invalid, text},
    proxy::{is_loopback, proxy_for},
};

/// The pause after a failed renewal, while the old credentials are still valid.
const RENEWAL_PAUSE: Duration = Duration::from_secs(60);
/// The agent of ECS, and the two addresses of that of EKS.
const AGENT_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"];
const WEB_TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const AGENT_TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
const NO_LOGIN: &str = "S3 needs a login: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the pod or task a \
    role. Neither ~/.aws nor the role of an EC2 instance is used";

pub(crate) enum Login {
    Keys(Credentials),
    Role(Box<Role>),
}

pub(crate) struct Role {
    agent: Agent,
    url: Url,
    issuer: Issuer,
    issued: Mutex<Option<Issued>>,
}

/// Token files are read again for each renewal, because Kubernetes replaces them.
enum Issuer {
    Container { token_file: Option<String>, token: Option<String> },
    Sts { token_file: String, role: String, session_name: String },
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
        let (url, proxy, issuer);
        if let Some((token_file, role)) = pair(WEB_TOKEN_FILE, "AWS_ROLE_ARN") {
            let session_name =
                variables.value("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "quorate".to_owned());
            url = variables.endpoint("sts")?;
            proxy = proxy_for(&url, variables)?;
            issuer = Issuer::Sts { token_file, role, session_name };
        } else {
            let token = variables.value("AWS_CONTAINER_AUTHORIZATION_TOKEN");
            url = container_url(variables)?;
            proxy = None;
            issuer = Issuer::Container { token_file: variables.value(AGENT_TOKEN_FILE), token };
        }
        let agent = variables.agent(&url, proxy, timeout)?;
        Ok(Self::Role(Box::new(Role { agent, url, issuer, issued: Mutex::new(None) })))
    }

    pub(crate) fn credentials(&self) -> io::Result<Credentials> {
        match self {
            Self::Keys(credentials) => Ok(credentials.clone()),
            Self::Role(role) => role.credentials(),
        }
    }

    /// Returns other credentials than those that S3 has `refused`, or `None` if there are none.
    pub(crate) fn replace(&self, refused: &Credentials) -> io::Result<Option<Credentials>> {
        let Self::Role(role) = self else { return Ok(None) };
        let mut issued = role.issued.lock().unwrap_or_else(PoisonError::into_inner);
        let current = match issued.as_ref() {
            // Another thread has replaced them.
            Some(newer) if newer.credentials != *refused => newer,
            _ => issued.insert(role.fetch(SystemTime::now())?),
        };
        Ok((current.credentials != *refused).then(|| current.credentials.clone()))
    }
}

impl Role {
    /// Renews the credentials when half of their lifetime has passed.
    fn credentials(&self) -> io::Result<Credentials> {
        let mut issued = self.issued.lock().unwrap_or_else(PoisonError::into_inner);
        let now = SystemTime::now();
        let Some(valid) = issued.as_mut().filter(|issued| now < issued.expires_at) else {
            return Ok(issued.insert(self.fetch(now)?).credentials.clone());
        };
        if now >= valid.renew_at {
            match self.fetch(now) {
                Ok(renewed) => *valid = renewed,
                Err(_) => valid.renew_at = now + RENEWAL_PAUSE,
            }
        }
        Ok(valid.credentials.clone())
    }

    fn fetch(&self, now: SystemTime) -> io::Result<Issued> {
        let (service, variable) = match self.issuer {
            Issuer::Container { .. } => {
                ("the container's credential agent", "AWS_CONTAINER_CREDENTIALS_*")
            }
            Issuer::Sts { .. } => ("STS", "AWS_ENDPOINT_URL_STS"),
        };
        let elsewhere = || invalid(&format!("{service} is not at this URL; check {variable}"));
        match self.ask(service, now) {
            // The caller would take these kinds for a missing or damaged object.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::FileTooLarge) => {
                Err(elsewhere())
            }
            outcome => outcome?.ok_or_else(elsewhere),
        }
    }

    /// Returns `None` if the reply has no credentials.
    fn ask(&self, service: &str, now: SystemTime) -> io::Result<Option<Issued>> {
        match &self.issuer {
            Issuer::Container { token_file, token } => {
                let in_file = token_file.as_ref().map(|file| read_token(AGENT_TOKEN_FILE, file));
                let mut request = self.agent.get(self.url.as_str());
                if let Some(token) = in_file.transpose()?.or_else(|| token.clone()) {
                    request = request.header("authorization", token);
                }
                let reply = Reply::read(service, request.call(), XML_SIZE_MAX)?;
                let json: serde_json::Value =
                    serde_json::from_slice(&reply.body).unwrap_or_default();
                Ok(Issued::parse(|name| json[name].as_str(), "Token", now))
            }
            Issuer::Sts { token_file, role, session_name } => {
                let token = read_token(WEB_TOKEN_FILE, token_file)?;
                let sent = self.agent.post(self.url.as_str()).send_form([
                    ("Action", "AssumeRoleWithWebIdentity"),
                    ("Version", "2011-06-15"),
                    ("RoleArn", role.as_str()),
                    ("RoleSessionName", session_name.as_str()),
                    ("WebIdentityToken", token.as_str()),
                ]);
                let reply = Reply::read(service, sent, XML_SIZE_MAX)?;
                let Ok(xml) = reply.xml("AssumeRoleWithWebIdentityResponse") else {
                    return Ok(None);
                };
                Ok(Issued::parse(|name| text(xml.root(), name).map(str::trim), "SessionToken", now))
            }
        }
    }
}

impl Issued {
    /// `field` looks up a field of the reply, and `token` is the name of the one with the session token.
    fn parse<'a>(
        field: impl Fn(&str) -> Option<&'a str>,
        token: &str,
        now: SystemTime,
    ) -> Option<Self> {
        let expiry: Timestamp = field("Expiration")?.parse().ok()?;
        let expires_at =
            SystemTime::UNIX_EPOCH + Duration::from_millis(expiry.as_millisecond().max(0) as u64);
        let (key, secret) = (field("AccessKeyId")?, field("SecretAccessKey")?);
        Some(Self {
            credentials: Credentials::new_with_token(key, secret, field(token)?),
            renew_at: now + expires_at.duration_since(now).unwrap_or_default() / 2,
            expires_at,
        })
    }
}

/// Returns the URL of the container's agent. As in Amazon's SDKs, its token never crosses a network unencrypted.
fn container_url(variables: Variables<'_>) -> io::Result<Url> {
    let at_ecs =
        |path: String| format!("http://{}/{}", AGENT_HOSTS[0], path.trim_start_matches('/'));
    let relative = variables.value("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").map(at_ecs);
    let Some(url) = relative.or_else(|| variables.value("AWS_CONTAINER_CREDENTIALS_FULL_URI"))
    else {
        return Err(io::Error::new(ErrorKind::PermissionDenied, NO_LOGIN));
    };
    let is_near =
        |url: &Url| is_loopback(url) || url.host_str().is_some_and(|it| AGENT_HOSTS.contains(&it));
    let is_safe = |url: &Url| url.scheme() == "https" || url.scheme() == "http" && is_near(url);
    Url::parse(&url).ok().filter(is_safe).ok_or_else(|| {
        invalid("AWS_CONTAINER_CREDENTIALS_FULL_URI must use https, or name loopback or the agent of ECS or EKS")
    })
}

fn read_token(variable: &str, file: &str) -> io::Result<String> {
    match fs::read_to_string(file) {
        Ok(token) => Ok(token.trim().to_owned()),
        Err(error) => Err(io::Error::new(
            ErrorKind::PermissionDenied,
            format!("can't read {variable}: {error}"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This only compares texts. No client is made, so nothing can be sent.
    #[test]
    fn the_urls_of_ecs_and_eks_are_accepted() {
        let url = |end: &str, value: &str| {
            let variable = |name: &str| name.ends_with(end).then(|| value.to_owned());
            container_url(Variables(&variable)).unwrap().to_string()
        };
        assert_eq!(
            url("RELATIVE_URI", "/v2/credentials/a"),
            "http://169.254.170.2/v2/credentials/a"
        );
        for full in ["http://169.254.170.23/v1/credentials", "http://[fd00:ec2::23]/v1/credentials"]
        {
            assert_eq!(url("FULL_URI", full), full);
        }
    }
}
