//! Rewrites the arguments that a primary sends to its replicas, but that no client may send here.
//!
//! A replica of Redis or Valkey accepts more than a client may write. Each function changes the words of one command so
//! that it has the same effect at the target. Malformed commands stay as they are, for the target to refuse.

use base::proto::integer;

/// The latest expiry time of a hash field in Redis and here, in the year 4199. Valkey allows later ones.
const FIELD_EXPIRY_MS_MAX: &[u8] = b"70368744177663";

/// What the options of an idempotent producer, IDMP and IDMPAUTO, have done in an XADD.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Producer {
    Absent,
    /// The source has added the entry.
    Added,
    /// The source had the entry already. It sends the command all the same, without an ID, for its replicas to ignore.
    Repeated,
}

/// Removes LIMIT from an exact trim in XADD or XTRIM. Redis turns `~` into `=` for its replicas, which then ignore the
/// limit.
pub(super) fn stream_options(words: &mut Vec<&[u8]>) -> Producer {
    let (mut at, mut limits, mut is_exact, mut has_producer) = (2, Vec::new(), true, false);
    while let Some(&[option, value]) = words.get(at..at + 2) {
        if is_any(option, &["maxlen", "minid"]) {
            is_exact = value != b"~";
            at += if matches!(value, b"=" | b"~") { 3 } else { 2 };
        } else if is_any(option, &["limit"]) {
            limits.push(at);
            at += 2;
        } else if is_any(option, &["idmp", "idmpauto"]) {
            at += if is_any(option, &["idmp"]) { 3 } else { 2 };
            has_producer = true;
        } else if is_any(option, &["acked", "delref", "keepref", "nomkstream"]) {
            at += 1;
        } else {
            break;
        }
    }
    if has_producer && words.get(at).is_some_and(|id| id.ends_with(b"*")) {
        return Producer::Repeated;
    }
    if is_exact {
        for at in limits.into_iter().rev() {
            words.drain(at..at + 2);
        }
    }
    if has_producer { Producer::Added } else { Producer::Absent }
}

/// Limits the expiry time in HSETEX, and removes Valkey's conditions on the key, which have held at the source.
pub(super) fn hsetex(words: &mut Vec<&[u8]>) {
    let mut at = 2;
    while at < words.len() && !is_any(words[at], &["fields"]) {
        if is_any(words[at], &["nx", "xx"]) {
            words.remove(at);
            continue;
        }
        if is_any(words[at], &["pxat"]) {
            limit_field_expiry(words, at + 1);
        }
        at += 1;
    }
}

/// Limits the expiry time of hash fields that is the word at index `at`, as the RDB reader does.
pub(super) fn limit_field_expiry(words: &mut [&[u8]], at: usize) {
    if let Some(time) = words.get_mut(at)
        && integer(time) > integer(FIELD_EXPIRY_MS_MAX)
    {
        *time = FIELD_EXPIRY_MS_MAX;
    }
}

/// Whether GEOSEARCHSTORE has Valkey's BYPOLYGON, which quorate lacks.
pub(super) fn searches_polygon(words: &[&[u8]]) -> bool {
    // BYPOLYGON excludes FROMMEMBER, whose member may have any name.
    let has = |option| words.iter().skip(3).any(|word| is_any(word, &[option]));
    has("bypolygon") && !has("frommember")
}

fn is_any(word: &[u8], options: &[&str]) -> bool {
    options.iter().any(|option| word.eq_ignore_ascii_case(option.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<&[u8]> {
        text.split(' ').map(str::as_bytes).collect()
    }

    #[test]
    fn only_the_limit_of_an_exact_trim_is_removed() {
        for (sent, expected, producer) in [
            ("XTRIM s MINID = 7-0 LIMIT 20", "XTRIM s MINID = 7-0", Producer::Absent),
            (
                "XTRIM s LIMIT 1 ACKED MAXLEN = 5 limit 2",
                "XTRIM s ACKED MAXLEN = 5",
                Producer::Absent,
            ),
            ("XTRIM s LIMIT 1 MAXLEN ~ 5", "XTRIM s LIMIT 1 MAXLEN ~ 5", Producer::Absent),
            ("XADD limit 1-0 limit 5 idmp 6", "XADD limit 1-0 limit 5 idmp 6", Producer::Absent),
            (
                "XADD s IDMP limit 1 MAXLEN = 2 LIMIT 4 1-0 f v",
                "XADD s IDMP limit 1 MAXLEN = 2 1-0 f v",
                Producer::Added,
            ),
            (
                "XADD s NOMKSTREAM IDMPAUTO p * f v",
                "XADD s NOMKSTREAM IDMPAUTO p * f v",
                Producer::Repeated,
            ),
        ] {
            let mut changed = words(sent);
            assert_eq!(stream_options(&mut changed), producer, "{sent}");
            assert_eq!(changed, words(expected), "{sent}");
        }
    }

    #[test]
    fn the_fields_of_hsetex_stay_as_they_are() {
        let mut changed = words("HSETEX nx NX PXAT 99999999999999 FIELDS 1 xx nx");
        hsetex(&mut changed);
        assert_eq!(changed, words("HSETEX nx PXAT 70368744177663 FIELDS 1 xx nx"));
    }
}
