//! The requests to one bucket. Each is repeated after a temporary failure.

use std::{
    env,
    io::{self, ErrorKind},
    ops::Range,
    sync::Arc,
    thread,
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use jiff::Timestamp;
use md5::{Digest as _, Md5};
use rusty_s3::{Bucket, Credentials, Method, UrlStyle, signing::sign};
use ureq::Agent;

use crate::{
    http::{Reply, Variables, XML_SIZE_MAX, invalid, is_stale, is_temporary, malformed, text},
    login::Login,
    proxy::proxy_for,
};

/// How long a signature is valid, in seconds. S3 allows the clocks to differ by as much.
const SIGNATURE_LIFETIME_S: u64 = 15 * 60;
/// The pause before the first repetition. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// A server that says that it is busy gets pauses that are this many times as long.
const BUSY_FACTOR: u32 = 4;
/// How often one attempt is repeated with new credentials, after S3 has refused the old ones.
const RENEWALS_MAX: u32 = 1;
/// The most pages of a listing, each with up to 1000 keys.
const PAGES_MAX: usize = 10_000;

/// A client for one bucket. Clones share their connections and credentials.
#[derive(Clone)]
pub struct Client {
    agent: Agent,
    bucket: Arc<Bucket>,
    login: Arc<Login>,
    attempts: u32,
}

/// When a request is given up.
#[derive(Clone, Copy, Debug)]
pub struct Retries {
    pub attempts: u32,
    /// How long the server may be silent in one attempt.
    pub timeout: Duration,
}

/// What is directly below a prefix. The names lack the prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// Each ends with a slash.
    pub folders: Vec<String>,
    pub objects: Vec<Object>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    pub name: String,
    pub size: u64,
}

pub(crate) struct Request<'a> {
    pub(crate) method: Method,
    pub(crate) key: &'a str,
    /// Sorted by name.
    pub(crate) query: &'a [(&'a str, &'a str)],
    pub(crate) range: Option<Range<u64>>,
    pub(crate) body: &'a [u8],
    pub(crate) reply_size_max: u64,
}

impl Retries {
    /// For tools, which fail if a request does.
    pub const TOOL: Self = Self { attempts: 6, timeout: Duration::from_secs(15) };
}

impl<'a> Request<'a> {
    pub(crate) const fn new(method: Method, key: &'a str) -> Self {
        Self { method, key, query: &[], range: None, body: &[], reply_size_max: XML_SIZE_MAX }
    }
}

impl Client {
    /// Configures a client for a tool from the environment. Nothing is sent yet.
    pub fn from_env(bucket: &str) -> io::Result<Self> {
        Self::new(bucket, &|name| env::var(name).ok(), Retries::TOOL)
    }

    /// `variables` looks up the `AWS_*` variables.
    pub fn new(
        bucket: &str,
        variables: &dyn Fn(&str) -> Option<String>,
        retries: Retries,
    ) -> io::Result<Self> {
        let variables = Variables(variables);
        let (login, endpoint) =
            (Login::new(variables, retries.timeout)?, variables.endpoint("s3")?);
        let style = url_style(variables, bucket)?;
        let bucket = Bucket::new(endpoint, style, bucket.to_owned(), variables.region()?)
            .map_err(|_| invalid("the bucket and AWS_ENDPOINT_URL form no valid URL"))?;
        let proxy = proxy_for(bucket.base_url(), variables)?;
        let agent = variables.agent(bucket.base_url(), proxy, retries.timeout)?;
        Ok(Self {
            agent,
            bucket: Arc::new(bucket),
            login: Arc::new(login),
            attempts: retries.attempts,
        })
    }

    pub fn create_bucket(&self) -> io::Result<()> {
        self.send(&Request::new(Method::Put, "")).map(drop)
    }

    /// Lists what is directly below `prefix`, which is empty or ends with a slash.
    pub fn list(&self, prefix: &str) -> io::Result<Listing> {
        self.list_range(prefix, "", "")
    }

    /// Lists those names in `folder` that begin with `start` and sort after `after`.
    pub fn list_range(&self, folder: &str, start: &str, after: &str) -> io::Result<Listing> {
        let prefix = format!("{folder}{start}");
        let after = (!after.is_empty()).then(|| format!("{folder}{after}"));
        let (mut listing, mut token) = (Listing::default(), None::<String>);
        for _ in 0..PAGES_MAX {
            let mut query =
                Vec::from_iter(token.as_deref().map(|token| ("continuation-token", token)));
            query.extend([("delimiter", "/"), ("list-type", "2"), ("prefix", prefix.as_str())]);
            query
                .extend(after.as_deref().filter(|_| token.is_none()).map(|it| ("start-after", it)));
            let reply = self.send(&Request { query: &query, ..Request::new(Method::Get, "") })?;
            let xml = reply.xml("ListBucketResult")?;
            listing.add_page(xml.root_element(), folder).ok_or_else(malformed)?;
            if text(xml.root(), "IsTruncated") != Some("true") {
                return Ok(listing);
            }
            token =
                Some(text(xml.root(), "NextContinuationToken").ok_or_else(malformed)?.to_owned());
        }
        Err(io::Error::other(format!("the listing has more than {PAGES_MAX} pages")))
    }

    /// Returns the size of an object, or `None` if there is no such object or bucket.
    pub fn size(&self, key: &str) -> io::Result<Option<u64>> {
        match self.head(key) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            head => Ok(Some(head?.0)),
        }
    }

    /// Returns a whole object. One above `size_max` is an error of the kind `FileTooLarge`.
    pub fn get(&self, key: &str, size_max: u64) -> io::Result<Vec<u8>> {
        Ok(self.read(&Request { reply_size_max: size_max, ..Request::new(Method::Get, key) })?.body)
    }

    pub fn put(&self, key: &str, body: &[u8]) -> io::Result<()> {
        let reply = self.send(&Request { body, ..Request::new(Method::Put, key) })?;
        reply.header("etag").map(drop).ok_or_else(malformed)
    }

    /// Succeeds also if there is no such object.
    pub fn delete(&self, key: &str) -> io::Result<()> {
        match self.send(&Request::new(Method::Delete, key)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            sent => sent.map(drop),
        }
    }

    /// Returns the size and the ETag of an object.
    pub(crate) fn head(&self, key: &str) -> io::Result<(u64, Option<String>)> {
        let reply = self.read(&Request { reply_size_max: 0, ..Request::new(Method::Head, key) })?;
        let size = reply.header("content-length").and_then(|size| size.parse().ok());
        Ok((size.ok_or_else(malformed)?, reply.header("etag").map(str::to_owned)))
    }

    /// Sends a GET or a HEAD. To a login that may list only a prefix, S3 can deny a missing object instead of saying
    /// that it is missing, so a listing decides. The listing also renews stale credentials, of which the denial of a
    /// HEAD says nothing, so an object that may exist is requested again.
    fn read(&self, request: &Request<'_>) -> io::Result<Reply> {
        match self.send(request) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
            outcome => return outcome,
        }
        let query = [("list-type", "2"), ("max-keys", "1"), ("prefix", request.key)];
        let reply = self.send(&Request { query: &query, ..Request::new(Method::Get, "") })?;
        let xml = reply.xml("ListBucketResult")?;
        match text(xml.root(), "Key") {
            Some(key) if key == request.key => self.send(request),
            // The page has ended before its first key.
            None if text(xml.root(), "IsTruncated") == Some("true") => self.send(request),
            _ => Err(io::Error::new(ErrorKind::NotFound, "S3 has no such object")),
        }
    }

    pub(crate) fn send(&self, request: &Request<'_>) -> io::Result<Reply> {
        let mut pause = FIRST_PAUSE;
        for _ in 1..self.attempts {
            match self.send_once(request) {
                Err(error) if error.kind() == ErrorKind::ResourceBusy => {
                    thread::sleep(pause * BUSY_FACTOR)
                }
                Err(error) if is_temporary(&error) => thread::sleep(pause),
                outcome => return outcome,
            }
            pause *= 2;
        }
        self.send_once(request)
    }

    fn send_once(&self, request: &Request<'_>) -> io::Result<Reply> {
        let mut credentials = self.login.credentials()?;
        for _ in 0..RENEWALS_MAX {
            match self.send_signed(request, &credentials) {
                Err(error) if is_stale(&error) => {
                    credentials = self.login.replace(&credentials)?.ok_or(error)?;
                }
                outcome => return outcome,
            }
        }
        self.send_signed(request, &credentials)
    }

    fn send_signed(&self, request: &Request<'_>, credentials: &Credentials) -> io::Result<Reply> {
        // A bucket with Object Lock refuses uploads without a checksum.
        let md5 = (request.method == Method::Put)
            .then(|| BASE64_STANDARD.encode(Md5::digest(request.body)));
        let url = sign(
            &Timestamp::now(),
            request.method,
            self.bucket.object_url(request.key),
            credentials.key(),
            credentials.secret(),
            credentials.token(),
            self.bucket.region(),
            SIGNATURE_LIFETIME_S,
            request.query.iter().copied(),
            md5.as_deref().map(|md5| ("content-md5", md5)).into_iter(),
        );
        let (agent, url) = (&self.agent, url.as_str());
        let sent = match (request.method, &request.range) {
            (Method::Get, Some(Range { start, end })) => {
                agent.get(url).header("range", format!("bytes={start}-{}", end - 1)).call()
            }
            (Method::Get, None) => agent.get(url).call(),
            (Method::Head, _) => agent.head(url).call(),
            (Method::Delete, _) => agent.delete(url).call(),
            (Method::Post, _) => agent.post(url).send(request.body),
            (Method::Put, _) => {
                agent.put(url).header("content-md5", md5.unwrap_or_default()).send(request.body)
            }
        };
        let reply = Reply::read("S3", sent, request.reply_size_max)?;
        // The completion of an upload can fail after the status has been sent.
        if request.method == Method::Post && reply.xml("Error").is_ok() {
            return Err(reply.refusal("S3", 200));
        }
        Ok(reply)
    }
}

/// Returns whether the bucket is a part of the host name or of the path.
fn url_style(variables: Variables<'_>, bucket: &str) -> io::Result<UrlStyle> {
    // Other servers rarely have a host name for each bucket, and Amazon's certificate covers no name with dots.
    let suits_amazon = variables.custom_endpoint("s3").is_none()
        && bucket.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-'));
    match variables.value("AWS_S3_ADDRESSING_STYLE").as_deref().unwrap_or("auto") {
        "auto" if suits_amazon => Ok(UrlStyle::VirtualHost),
        "auto" | "path" => Ok(UrlStyle::Path),
        "virtual" => Ok(UrlStyle::VirtualHost),
        _ => Err(invalid("AWS_S3_ADDRESSING_STYLE must be auto, path or virtual")),
    }
}

impl Listing {
    fn add_page(&mut self, page: roxmltree::Node<'_, '_>, prefix: &str) -> Option<()> {
        for item in page.children() {
            let name = |field| Some(text(item, field)?.strip_prefix(prefix)?.to_owned());
            match item.tag_name().name() {
                "CommonPrefixes" => self.folders.push(name("Prefix")?),
                "Contents" => {
                    self.objects.push(Object {
                        name: name("Key")?,
                        size: text(item, "Size")?.parse().ok()?,
                    });
                }
                _ => {}
            }
        }
        Some(())
    }
}
