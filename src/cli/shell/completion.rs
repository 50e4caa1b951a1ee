//! Completions and hints while a line is typed, from the command table.

use base::address::hide_passwords;
use data::command::{
    spec::{CATEGORIES, Spec},
    table::{TABLE, lookup},
};

/// Commands that the shell handles itself, without sending them to the node.
pub(super) const BUILTINS: [&str; 5] = ["clear", "connect", "exit", "help", "quit"];

/// The rules of ACL SETUSER that are plain words. The others begin with a symbol.
const RULES: [&str; 10] = [
    "allcommands",
    "allkeys",
    "nocommands",
    "nopass",
    "off",
    "on",
    "reset",
    "resetkeys",
    "resetpass",
    "sanitize-payload",
];

/// Returns the offset of the last word of `line`, and the completions of that word.
pub(super) fn complete(line: &str) -> (usize, Vec<String>) {
    let start = line.rfind(char::is_whitespace).map_or(0, |at| at + 1);
    let (before, word) = line.split_at(start);
    // Quoted words are values.
    if line.contains(['"', '\'']) {
        return (start, Vec::new());
    }
    let mut words = before.split_whitespace();
    let candidates = match words.next() {
        None => TABLE.iter().map(|spec| spec.title()).chain(BUILTINS).map(str::to_owned).collect(),
        Some(first) if first.eq_ignore_ascii_case("help") => {
            TABLE.iter().map(|spec| spec.title().to_owned()).collect()
        }
        Some(first) => match (lookup(first.as_bytes()), words.clone().next()) {
            (Some(spec), None) if spec.has_subcommands() => {
                let names = spec.subcommands().iter().filter_map(|sub| sub.name.split_once('|'));
                names.map(|(_, name)| name.to_ascii_uppercase()).collect()
            }
            (Some(spec), second) => keywords_at(subcommand_or_self(spec, second), words.count()),
            (None, _) => Vec::new(),
        },
    };
    (start, matching(candidates, word))
}

/// Returns the candidates that begin with `word`, sorted. They are in lower case if `word` has a lower-case letter.
fn matching(candidates: Vec<String>, word: &str) -> Vec<String> {
    let lower = word.chars().any(char::is_lowercase);
    let begins = |candidate: &&String| {
        candidate.get(..word.len()).is_some_and(|head| head.eq_ignore_ascii_case(word))
    };
    let in_case = |candidate: &String| {
        if lower { candidate.to_ascii_lowercase() } else { candidate.clone() }
    };
    let mut found: Vec<String> = candidates.iter().filter(begins).map(in_case).collect();
    found.sort();
    found.dedup();
    found
}

/// Returns the subcommand named `word`, or else the command itself.
fn subcommand_or_self(spec: &'static Spec, word: Option<&str>) -> &'static Spec {
    let called = |sub: &&Spec| word.is_some_and(|word| sub.is_called(word.as_bytes()));
    spec.subcommands().iter().find(called).unwrap_or(spec)
}

/// Returns the keywords that a command accepts at this argument position.
fn keywords_at(spec: &Spec, position: usize) -> Vec<String> {
    if spec.name == "acl|setuser" && position > 1 {
        let categories =
            CATEGORIES.iter().flat_map(|name| ["+@", "-@"].map(|sign| format!("{sign}{name}")));
        return RULES.map(str::to_owned).into_iter().chain(categories).collect();
    }
    let (fixed, optional) = parameters(spec);
    match fixed.get(position) {
        Some(parameter) if parameter.contains('|') || is_keyword(parameter) => {
            parameter.split('|').map(str::to_owned).collect()
        }
        Some(_) => Vec::new(),
        None => {
            // If a command has many options, its summary lists them.
            let options = if optional.contains("[options]") { spec.summary } else { optional };
            let words = options.split(|c: char| !c.is_ascii_alphanumeric());
            words.filter(|word| is_keyword(word)).map(str::to_owned).collect()
        }
    }
}

fn is_keyword(word: &str) -> bool {
    word.len() > 1 && word.chars().all(|c| c.is_ascii_uppercase())
}

/// Returns the required parameters of a command, and the usage text of the optional ones.
fn parameters(spec: &Spec) -> (Vec<&str>, &str) {
    let usage = spec.usage.split_once(' ').map_or("", |(_, parameters)| parameters);
    let at = usage.find('[').unwrap_or(usage.len());
    let (fixed, optional) = usage.split_at(at);
    (fixed.split_whitespace().collect(), optional)
}

/// Returns the parameters that may follow `line`, to show as a hint.
pub(super) fn hint(line: &str) -> Option<String> {
    let mut words = line.split_whitespace();
    let spec = lookup(words.next()?.as_bytes())?;
    let (fixed, optional) = parameters(subcommand_or_self(spec, words.clone().next()));
    let typed = words.count();
    let mut rest: Vec<&str> = fixed.iter().copied().skip(typed).collect();
    if typed <= fixed.len() && !optional.is_empty() {
        rest.push(optional);
    }
    if rest.is_empty() {
        return None;
    }
    let space = if line.ends_with(char::is_whitespace) { "" } else { " " };
    Some(format!("{space}{}", rest.join(" ")))
}

/// Returns whether a line may contain a password. Such lines are not saved in the history and not echoed.
pub(super) fn is_secret(line: &str) -> bool {
    let bare = |word: &str| word.trim_matches(['"', '\'', '\u{feff}']).to_ascii_lowercase();
    let words = line.split_whitespace().map(bare);
    // Skip a prompt that was pasted in front of the command.
    let words: Vec<String> = words.skip_while(|word| word.ends_with('>')).collect();
    let says = |word: &str| words.iter().any(|other| other == word);
    match words.first().map(String::as_str) {
        _ if says("auth") || says("auth2") => true,
        Some("acl") => says("setuser"),
        Some("config") => says("set"),
        Some("connect" | "members") if line.contains('@') => true,
        _ => hide_passwords(line) != line,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn completions(line: &str) -> Vec<String> {
        complete(line).1
    }

    #[test]
    fn names_are_completed_in_the_case_that_is_typed() {
        assert_eq!(completions("GETS"), ["GETSET"]);
        assert_eq!(completions("getr"), ["getrange"]);
        assert_eq!(completions("help pex"), ["pexpire", "pexpireat", "pexpiretime"]);
        assert_eq!(complete("SET k v K"), (8, vec!["KEEPTTL".to_owned()]));
        assert!(completions("").len() > TABLE.len());
        assert!(completions("nope x").is_empty());
    }

    #[test]
    fn arguments_are_completed_where_the_table_names_them() {
        assert_eq!(completions("SELECT q"), ["quorum"]);
        assert_eq!(completions("object E"), ["ENCODING"]);
        assert_eq!(completions("CLIENT SETN"), ["SETNAME"]);
        assert_eq!(completions("SCAN 0 M"), ["MATCH"]);
        assert_eq!(completions("set k v ex"), ["ex", "exat"]);
        assert_eq!(completions("EXPIRE k 10 "), ["GT", "LT", "NX", "XX"]);
        assert_eq!(completions("acl s"), ["save", "setuser"]);
        assert_eq!(completions("ACL SETUSER ann +@dang"), ["+@dangerous"]);
        assert!(completions("ACL SETUSER ").is_empty() && completions("GET ").is_empty());
        assert!(completions("SET k \"v E").is_empty(), "within quotes");
    }

    #[test]
    fn hints_say_what_follows() {
        let hinted = |line| hint(line);
        assert_eq!(hinted("get").as_deref(), Some(" key"));
        assert_eq!(hinted("SET ").as_deref(), Some("key value [options]"));
        assert_eq!(hinted("SET k").as_deref(), Some(" value [options]"));
        assert_eq!(hinted("SET k v").as_deref(), Some(" [options]"));
        assert_eq!(hinted("SET k v NX"), None);
        assert_eq!(hinted("acl setuser").as_deref(), Some(" user [rule ...]"));
        assert_eq!(hinted("ACL SETUSER ann ").as_deref(), Some("[rule ...]"));
        assert_eq!(hinted("nope"), None);
        assert_eq!(hinted(""), None);
        assert_eq!(hinted("DBSIZE"), None);
    }

    #[test]
    fn secrets_are_known() {
        for line in [
            "AUTH pw",
            " auth u p",
            "\"auth\" p",
            "localhost:9000> AUTH p",
            "HELLO 3 AUTH u p",
            "MIGRATE db2 6379 k 0 1000 AUTH p",
            "migrate db2 6379 '' 0 1000 auth2 u p keys k",
            "3 AUTH p",
            "config set requirepass x",
            "acl setuser ann >pw",
            "connect redis://:pw@db1",
        ] {
            assert!(is_secret(line), "{line}");
        }
        for line in ["GET author", "HELLO 3", "CONFIG GET save", ""] {
            assert!(!is_secret(line), "{line}");
        }
    }
}
