//! Guesses from the text of a script whether it only reads. A follower runs such a script itself, and forwards it after
//! all if the guess was wrong, as it is for a write that is spelled like `redis['call']`.

use memchr::memmem::find_iter;

use crate::command::Spec;

/// Whether a script calls at least one command, and all that it calls are named by literals and read given keys.
/// Commands without keys, such as TIME and SCAN, would answer differently at a follower.
#[must_use]
pub fn seems_to_only_read(text: &[u8]) -> bool {
    let mut has_call = false;
    for function in [".call", ".pcall"] {
        for at in find_iter(text, function) {
            match first_literal(&text[at + function.len()..]).and_then(Spec::named) {
                Some(called) if !called.may_write && !called.keys.is_empty() => has_call = true,
                _ => return false,
            }
        }
    }
    has_call
}

/// Returns the string literal that begins a list of arguments.
fn first_literal(arguments: &[u8]) -> Option<&[u8]> {
    let first = arguments.trim_ascii_start().strip_prefix(b"(")?.trim_ascii_start();
    let [quote @ (b'"' | b'\''), rest @ ..] = first else { return None };
    Some(&rest[..memchr::memchr(*quote, rest)?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_literal_reads_of_keys_count() {
        for (text, only_reads) in [
            ("return redis.call('GET', KEYS[1])", true),
            ("return {redis.pcall ( \"hget\", KEYS[1], 'f'), server.call('llen', KEYS[2])}", true),
            ("if redis.call('get', KEYS[1]) then redis.pcall('del', KEYS[1]) end", false),
            ("local c = redis.call redis.call('get', KEYS[1])", false),
            ("return redis.call(ARGV[1], KEYS[1])", false),
            ("return redis.call('scan', 0)", false),
            ("return redis.call('time')", false),
            ("return redis.call('get", false),
            ("return 1", false),
        ] {
            assert_eq!(seems_to_only_read(text.as_bytes()), only_reads, "{text}");
        }
    }
}
