//! Reads the file of `--config` as TOML, for nodes and for the subcommands that connect to them.

mod redis_conf;

use std::{ops::Range, path::Path};

use migration::redis_names::{self, Alternative};
use os::text_file;
use toml_edit::{Document, TomlError};
use tool::Failure;

/// The environment variable for the password, which keeps it out of process listings.
pub(crate) const PASSWORD_VARIABLE: &str = "QUORATE_PASSWORD";
/// The keys that subcommands read for their login, from the file or from variables.
pub(crate) const LOGIN_KEYS: [&str; 10] = [
    "user",
    "password-file",
    "cacert",
    "cert",
    "key",
    "sni",
    "secret-file",
    "tls-ca",
    "tls-cert",
    "standby-config",
];
/// The words that turn a switch on, and those that turn it off.
pub(crate) const SWITCH_WORDS: [[&str; 5]; 2] =
    [["true", "1", "yes", "y", "on"], ["false", "0", "no", "n", "off"]];

/// Parses the value of a switch, such as `yes` or `0`.
pub(crate) fn switch_value(text: &str) -> Result<bool, &'static str> {
    let [is_on, is_off] = SWITCH_WORDS
        .map(|words| words.iter().any(|word| text.trim_ascii().eq_ignore_ascii_case(word)));
    (is_on || is_off).then_some(is_on).ok_or("it must be yes or no")
}

/// Reads and parses the file. Errors don't quote it: the path may name the wrong file, which could contain a secret.
pub(crate) fn read(path: &Path) -> Result<Document<String>, Failure> {
    let text = text_file::read(path).map_err(Failure::refused)?;
    Document::parse(text.clone()).map_err(|error| {
        let path = path.display();
        Failure::Refused(match redis_conf::explain(&text) {
            Some(explanation) => format!("{path} {explanation}"),
            None => format!("{path}, {}", describe(&text, &error)),
        })
    })
}

/// Returns the number of the line on which `span` begins.
pub(crate) fn line_of(text: &str, span: Option<Range<usize>>) -> usize {
    let before = text.bytes().take(span.unwrap_or_default().start);
    before.filter(|byte| *byte == b'\n').count() + 1
}

/// Returns the environment variable for a flag or a key of the file.
pub(crate) fn variable(name: &str) -> String {
    format!("QUORATE_{}", name.to_uppercase().replace('-', "_"))
}

/// Whether subcommands read this variable for their login.
pub(crate) fn is_login_variable(name: &str) -> bool {
    name == PASSWORD_VARIABLE || LOGIN_KEYS.iter().any(|key| variable(key) == name)
}

fn describe(text: &str, error: &TomlError) -> String {
    let (line, why) = (line_of(text, error.span()), error.message());
    let before = text.get(..error.span().unwrap_or_default().start).unwrap_or_default();
    let key = before.rsplit('\n').next().and_then(|line| line.split_whitespace().next());
    let advice = key.and_then(|key| match redis_names::alternative(key)? {
        Alternative::Setting(ours, _) if ours == key => None,
        other => Some(format!("; in place of {key}, {}", other.advice(str::to_owned))),
    });
    format!(
        "line {line}: this is not TOML: {why}; lines look like fsync = \"always\"{}",
        advice.unwrap_or_default()
    )
}
