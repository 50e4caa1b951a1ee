//! Formats requests and their outcomes as text.

use crate::{
    case::{Dialect, Op},
    dialect::encode_literally,
    history::Outcome,
};

/// Formats a request as a line of the text protocol.
pub fn request(op: &Op) -> String {
    let mut bytes = Vec::new();
    encode_literally(Dialect::Text, op, &mut bytes);
    let text = String::from_utf8_lossy(&bytes);
    let words: Vec<String> = text.split_whitespace().map(|word| value(word.as_bytes())).collect();
    words.join(" ")
}
pub fn outcome(outcome: &Outcome) -> String {
    let found =
        |found: &Option<Vec<u8>>| found.as_deref().map_or_else(|| "nothing".to_owned(), value);
    match outcome {
        Outcome::Count(count) => count.to_string(),
        Outcome::Done => "OK".to_owned(),
        Outcome::Each(each) => each.iter().map(self::outcome).collect::<Vec<_>>().join(", "),
        Outcome::Found(value) => format!("{}, and not set", found(value)),
        Outcome::InDoubt => "in doubt".to_owned(),
        Outcome::List(values) => values.iter().map(found).collect::<Vec<_>>().join(", "),
        Outcome::Missing => "nothing".to_owned(),
        Outcome::NotNumber => "no number".to_owned(),
        Outcome::NotSet => "not set".to_owned(),
        Outcome::Page { next, keys } => {
            let keys: Vec<_> = keys.iter().map(|key| String::from_utf8_lossy(key)).collect();
            format!("{}; on at {next}", keys.join(", "))
        }
        Outcome::Refused => "refused".to_owned(),
        Outcome::Unknown => "unknown".to_owned(),
        Outcome::Value(held) => value(held),
        Outcome::Wrong(reply) => reply.clone(),
    }
}

/// Formats a value without its padding, which starts at the first `-`.
pub fn value(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    match text.split_once('-') {
        Some((name, _)) if !name.is_empty() => name.to_owned(),
        _ => text.into_owned(),
    }
}
