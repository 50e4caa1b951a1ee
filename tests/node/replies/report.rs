//! Writes the golden file. [`HEAD`] says how to read it.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    client::{Mode, Place, Target},
    requests::Request,
    tokens::{self, Tokens},
};

const HEAD: &str = "\
# The replies to tests/node/replies/requests.txt. UPDATE_GOLDEN=1 cargo test --test node replies writes this file.
#
# A reply without a label is that in RESP2, at all places and in all databases. Other modes are listed only where
# they differ from it: text from the same values as lines, and multi from the same reply inside that of EXEC.
# A long error is written out once, and later cut off with `...`. In errors, <name> is the name of the command.
";
/// The number of bytes that remain of an error that has been written out before.
const ERROR_PREFIX: usize = 36;

/// The replies to each request, by the name of its section or sweep and its position there.
pub(super) type Replies = BTreeMap<(&'static str, usize), BTreeMap<Target, Tokens>>;

#[derive(Default)]
pub(super) struct Report {
    text: String,
    /// The first error that was written out, for each prefix.
    errors: BTreeMap<String, String>,
}

impl Report {
    pub(super) fn heading(&mut self, name: &str) {
        self.text += &format!("\n[{name}]\n");
    }

    pub(super) fn request(&mut self, request: &Request, replies: &BTreeMap<Target, Tokens>) {
        let name = request.text.split(' ').next().unwrap_or_default();
        self.text += &format!("{}\n", request.line);
        for (label, mut reply) in distinct(replies, &request.masks, name) {
            reply.iter_mut().for_each(|token| self.shorten_error(token));
            self.text += &format!("  {label}{}\n", reply.join(" "));
        }
    }

    /// Lists commands by their replies, in which numbers are masked unless the reply is an error.
    pub(super) fn sweep<'a>(
        &mut self,
        all: impl Iterator<Item = (&'a str, &'a BTreeMap<Target, Tokens>)>,
    ) {
        self.grouped(all.map(|(name, replies)| {
            let masked = replies.iter().map(|(target, reply)| {
                let is_error = reply[0].starts_with('-');
                (
                    *target,
                    if is_error { reply.clone() } else { tokens::mask(reply.clone(), "numbers") },
                )
            });
            let lines =
                distinct(&masked.collect(), &[], name).into_iter().map(|(label, mut reply)| {
                    // The sections have the long replies in full.
                    if reply.len() > 8 || (reply[0].starts_with('"') && reply[0].len() > 80) {
                        reply = vec![format!("{}...", &reply[0][..1])];
                    }
                    format!("  {label}{}\n", reply.join(" "))
                });
            (name, lines.collect())
        }));
    }

    /// Writes each distinct text once, below the names that have it.
    pub(super) fn grouped<'a>(&mut self, texts: impl Iterator<Item = (&'a str, String)>) {
        for (text, names) in group(texts.map(|(name, text)| (text, name))) {
            self.text += &format!("{}\n{text}", names.join(", "));
        }
    }

    pub(super) fn finish(self) -> String {
        format!("{HEAD}{}", self.text)
    }

    fn shorten_error(&mut self, token: &mut String) {
        if !token.starts_with('-') || token.len() <= ERROR_PREFIX + 10 {
            return;
        }
        let prefix = &token[..ERROR_PREFIX];
        match self.errors.get(prefix) {
            Some(first) if first == token => *token = format!("{prefix}..."),
            Some(_) => {}
            None => _ = self.errors.insert(prefix.to_owned(), token.clone()),
        }
    }
}

/// Returns the different replies to one request for the command `name`, each with a label that says where it came.
fn distinct(
    replies: &BTreeMap<Target, Tokens>,
    masks: &[&str],
    name: &str,
) -> Vec<(String, Tokens)> {
    let masked = |reply: Tokens| masks.iter().fold(reply, |reply, mask| tokens::mask(reply, mask));
    let differing = replies.iter().filter_map(|(target, reply)| {
        let resp2 = &replies[&Target { mode: Mode::Resp2, ..*target }];
        let (reply, usual) = match (target.mode, &reply[..]) {
            (Mode::Resp2, _) => (reply.clone(), None),
            (Mode::Text, _) => (reply.clone(), Some(tokens::usual_text(resp2))),
            (Mode::Multi, [ok, queued, one, rest @ ..])
                if [ok, queued, one] == ["+OK", "+QUEUED", "*1"] =>
            {
                (rest.to_vec(), Some(resp2.clone()))
            }
            (Mode::Multi, [ok, error, abort]) if ok == "+OK" && abort.starts_with("-EXECABORT") => {
                let error = if *error == resp2[0] { "(that error)" } else { error };
                (vec!["(not queued)".to_owned(), error.to_owned()], None)
            }
            (Mode::Multi, _) => ([&["(all three)".to_owned()], &reply[..]].concat(), None),
            (Mode::Resp3 | Mode::ReadOnly | Mode::ClusterPort, _) => {
                (reply.clone(), Some(resp2.clone()))
            }
        };
        let reply = masked(reply);
        (usual.map(masked).as_ref() != Some(&reply)).then_some(((target.mode, reply), *target))
    });
    let all: Vec<Target> = replies.keys().copied().filter(|it| it.mode == Mode::Resp2).collect();
    let line = |((mode, reply), targets): ((Mode, Tokens), Vec<Target>)| {
        let mode_name = if mode == Mode::Resp2 { "" } else { mode.name() };
        let label = format!("{mode_name} {}", describe(&targets, &all)).trim().to_owned();
        let label = if label.is_empty() { label } else { label + ": " };
        let reply = reply.into_iter().map(|token| without_name(token, name));
        (
            label,
            if mode == Mode::Text {
                vec![reply.collect::<Tokens>().join(" / ")]
            } else {
                reply.collect()
            },
        )
    };
    group(differing).into_iter().map(line).collect()
}

/// Collects the values of equal keys, in the order in which the keys first appear.
fn group<K: PartialEq, V>(pairs: impl Iterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in pairs {
        match groups.iter_mut().find(|(known, _)| *known == key) {
            Some((_, values)) => values.push(value),
            None => groups.push((key, vec![value])),
        }
    }
    groups
}

/// Names the places and databases of `some`, leaving out those that do not set it apart from `all`.
fn describe(some: &[Target], all: &[Target]) -> String {
    let dbs_at = |targets: &[Target], place| -> BTreeSet<u8> {
        targets.iter().filter(|it| it.place == place).map(|it| it.db).collect()
    };
    let by_dbs = group(Place::ALL.into_iter().map(|place| (dbs_at(some, place), place.name())));
    let parts = by_dbs.into_iter().filter(|(dbs, _)| !dbs.is_empty()).map(|(dbs, places)| {
        let mut words = Vec::new();
        if places.len() < Place::ALL.len() {
            words.push(places.join(","));
        }
        if dbs != dbs_at(all, Place::Leader) {
            words
                .push(format!("db{}", dbs.iter().map(u8::to_string).collect::<Vec<_>>().join(",")));
        }
        words.join(" ")
    });
    parts.collect::<Vec<_>>().join(" and ")
}

/// Replaces the name of the command in an error, so that the errors of different commands are equal.
fn without_name(token: String, name: &str) -> String {
    if !token.starts_with('-') {
        return token;
    }
    let lower = name.to_lowercase().replace(' ', "|");
    let token = token.replace(&format!("'{lower}'"), "'<name>'");
    token.replace(&format!("'{name}'"), "'<NAME>'").replace(&format!(" {name} "), " <NAME> ")
}
