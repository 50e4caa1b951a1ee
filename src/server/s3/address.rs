//! Addresses of the form `s3://BUCKET/KEY`.

use std::{ffi::OsStr, fmt};

const SCHEME: &str = "s3://";
/// S3 allows 1024 bytes. The rest is left for the names of an archive's objects.
const KEY_SIZE_MAX: usize = 768;

/// An object, or a prefix of objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub bucket: String,
    /// Has no slash at either end, and may be empty.
    pub key: String,
}

impl Address {
    /// Whether an argument is meant as an S3 address rather than as a path.
    pub fn is_s3(text: impl AsRef<OsStr>) -> bool {
        let start = text.as_ref().as_encoded_bytes().get(..SCHEME.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(SCHEME.as_bytes()))
    }

    /// The error does not quote the text, which may contain credentials by mistake.
    pub fn parse(text: impl AsRef<OsStr>) -> Result<Self, String> {
        let text = text.as_ref().to_str().filter(|text| Self::is_s3(text));
        let rest = &text.ok_or("an S3 address has the form s3://BUCKET/PATH")?[SCHEME.len()..];
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.contains([':', '@']) || rest.contains('?') {
            return Err("an S3 address has only a bucket and a path; set the server in AWS_ENDPOINT_URL, and the \
                login in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
                .to_owned());
        }
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        if !bucket.starts_with(|c: char| c.is_ascii_alphanumeric())
            || !bucket.chars().all(is_allowed)
        {
            return Err(
                "an S3 address needs a bucket name of letters, digits, dots and hyphens".to_owned()
            );
        }
        let key = key.trim_end_matches('/');
        let is_odd =
            |part: &str| matches!(part, "" | "." | "..") || part.contains(char::is_control);
        if key.len() > KEY_SIZE_MAX || !key.is_empty() && key.split('/').any(is_odd) {
            return Err(format!(
                "the path of an S3 address has at most {KEY_SIZE_MAX} bytes, and no //, /./, /../ or control character"
            ));
        }
        Ok(Self { bucket: bucket.to_owned(), key: key.to_owned() })
    }

    /// Returns what the keys of the objects below this address begin with.
    pub fn prefix(&self) -> String {
        if self.key.is_empty() { String::new() } else { format!("{}/", self.key) }
    }

    /// Returns the address of `name` below this one.
    #[must_use]
    pub fn join(&self, name: &str) -> Self {
        Self { bucket: self.bucket.clone(), key: self.prefix() + name.trim_end_matches('/') }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.key.is_empty() { "" } else { "/" };
        write!(f, "{SCHEME}{}{slash}{}", self.bucket, self.key)
    }
}
