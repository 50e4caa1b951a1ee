//! The words by which a text mentions the weaker databases.

/// "quorum" alone is also Raft's and Sentinel's word for a majority.
const WORDS: [&str; 15] = [
    "weaker",
    "eventual ",
    "database 1 ",
    "database 2 ",
    "databases 1 ",
    " 1 and 2 ",
    "and 3 to 15",
    "quorum database",
    "level quorum",
    "levels strong",
    "and quorum",
    "select quorum",
    "quorum 0 keys",
    "consistency levels",
    "tombstone",
];

/// Returns the first of those words that `text` has, whatever the case, punctuation and line breaks.
pub(crate) fn mention(text: &str) -> Option<&'static str> {
    let words = text.split(|char: char| !char.is_alphanumeric()).filter(|word| !word.is_empty());
    let plain = Vec::from_iter(words).join(" ").to_lowercase() + " ";
    WORDS.into_iter().find(|word| plain.contains(word))
}
