//! The parser of `requests.txt`, whose head describes the format.

use super::client::{Mode, Target};

pub(super) struct Section {
    pub(super) name: &'static str,
    options: Vec<&'static str>,
    pub(super) requests: Vec<Request>,
}

pub(super) struct Request {
    /// The whole line, with client and masks.
    pub(super) line: &'static str,
    pub(super) client: &'static str,
    pub(super) text: &'static str,
    pub(super) masks: Vec<&'static str>,
}

impl Section {
    pub(super) fn has(&self, option: &str) -> bool {
        self.options.contains(&option)
    }

    pub(super) fn runs_at(&self, Target { db, mode, .. }: Target) -> bool {
        let names_modes = Mode::ALL.iter().any(|mode| self.has(mode.name()));
        (db == 0 || !self.has("db0")) && (!names_modes || self.has(mode.name()))
    }
}

impl Request {
    /// Whether this is a single request for the command or subcommand `name`.
    pub(super) fn calls(&self, name: &str) -> bool {
        let rest = self.text.strip_prefix(name);
        !self.text.contains(" ; ")
            && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    }
}

pub(super) fn parse(file: &'static str) -> Vec<Section> {
    let mut sections = Vec::new();
    for line in file.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some((name, options)) = line.strip_prefix('[').and_then(|it| it.split_once(']')) {
            let options = options.split_whitespace().collect();
            sections.push(Section { name, options, requests: Vec::new() });
            continue;
        }
        let named = line.split_once("> ").filter(|(client, _)| client.len() == 1);
        let (client, rest) = named.unwrap_or(("a", line));
        let (text, masks) = rest.split_once(" | ").unwrap_or((rest, ""));
        let request = Request { line, client, text, masks: masks.split_whitespace().collect() };
        sections.last_mut().expect("a heading comes first").requests.push(request);
    }
    sections
}

/// Encodes a request as a RESP array. Of the text protocol's quoting it knows double quotes and `\xHH`.
pub(super) fn to_resp(request: &str) -> Vec<u8> {
    let mut words: Vec<Vec<u8>> = Vec::new();
    for (at, part) in request.split('"').enumerate() {
        if at % 2 == 0 {
            words.extend(part.split_whitespace().map(Vec::from));
            continue;
        }
        let mut pieces = part.split("\\x");
        let mut word = Vec::from(pieces.next().unwrap_or_default());
        for piece in pieces {
            word.push(u8::from_str_radix(&piece[..2], 16).expect("two hexadecimal digits"));
            word.extend(piece[2..].bytes());
        }
        words.push(word);
    }
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend([format!("${}\r\n", word.len()).as_bytes(), &word, b"\r\n"].concat());
    }
    bytes
}
