//! Recognizes scripts by a normal form: the tokens with one space between them, local names numbered in order
//! of appearance, strings in small letters, no semicolons or comments, and `redis.pcall` as `redis.call`.

use super::known::KnownScript;

/// Tokens of a script: the longest known one has fewer than a hundred.
const TOKENS_MAX: usize = 200;

/// Words of Lua and Redis that the known scripts use. Any other word is a local variable.
const WORDS: [&str; 20] = [
    "and", "ARGV", "call", "do", "else", "elseif", "end", "false", "for", "if", "in", "ipairs",
    "KEYS", "local", "nil", "not", "or", "redis", "return", "tonumber",
];
const THEN: &str = "then";

/// Operators, longest first.
const SIGNS: [&str; 17] =
    ["==", "~=", "<=", ">=", "..", "=", "<", ">", "(", ")", "[", "]", ",", ".", "+", "-", "#"];

const PEXPIRE: KnownScript = KnownScript::Expire { unit: 1, keeps: false };

const KNOWN: [(&str, KnownScript); 20] = [
    // Compare and delete, as in the documentation of SET.
    ("if get == ARGV1 then return del else return 0 end", KnownScript::Release),
    ("if get == ARGV1 then return del end return 0", KnownScript::Release),
    ("if ( get == ARGV1 ) then return del else return 0 end", KnownScript::Release),
    ("if get == ARGV1 then del return 1 else return 0 end", KnownScript::Release),
    ("if get == ARGV1 then del return 1 end return 0", KnownScript::Release),
    // redis-py.
    (
        "local v1 = get if not v1 or v1 ~= ARGV1 then return 0 end del return 1",
        KnownScript::Release,
    ),
    // node-redlock 4 and 5.
    (
        "local v1 = 0 for v2 , v3 in ipairs ( KEYS ) do if redis.call ( 'get' , v3 ) == ARGV1 then \
         redis.call ( 'del' , v3 ) v1 = v1 + 1 end end return v1",
        KnownScript::Release,
    ),
    // Compare and set a time.
    ("if get == ARGV1 then return pexpire else return 0 end", PEXPIRE),
    ("if get == ARGV1 then return pexpire end return 0", PEXPIRE),
    ("if ( get == ARGV1 ) then return pexpire else return 0 end", PEXPIRE),
    (
        "if get == ARGV1 then return expire else return 0 end",
        KnownScript::Expire { unit: 1000, keeps: false },
    ),
    // redis-py.
    ("local v1 = get if not v1 or v1 ~= ARGV1 then return 0 end pexpire return 1", PEXPIRE),
    (
        "local v1 = get if not v1 or v1 ~= ARGV1 then return 0 end local v2 = pttl if not v2 then \
         v2 = 0 end if v2 < 0 then return 0 end local v3 = ARGV2 if ARGV3 == '0' then \
         v3 = ARGV2 + v2 end redis.call ( 'pexpire' , KEYS1 , v3 ) return 1",
        KnownScript::Add { keeps: false },
    ),
    // Since 8.2 a lock is not freed by a time that is over.
    (
        "local v1 = get if not v1 or v1 ~= ARGV1 then return 0 end if tonumber ( ARGV2 ) > 0 then \
         pexpire end return 1",
        KnownScript::Expire { unit: 1, keeps: true },
    ),
    (
        "local v1 = get if not v1 or v1 ~= ARGV1 then return 0 end local v2 = pttl if not v2 then \
         v2 = 0 end if v2 < 0 then return 0 end local v3 = ARGV2 if ARGV3 == '0' then \
         v3 = ARGV2 + v2 end if tonumber ( v3 ) <= 0 then return 1 end \
         redis.call ( 'pexpire' , KEYS1 , v3 ) return 1",
        KnownScript::Add { keeps: true },
    ),
    // node-redlock 4 and 5.
    (
        "for v1 , v2 in ipairs ( KEYS ) do if redis.call ( 'get' , v2 ) ~= ARGV1 then return 0 end end \
         for v1 , v2 in ipairs ( KEYS ) do redis.call ( 'set' , v2 , ARGV1 , 'px' , ARGV2 ) end \
         return # KEYS",
        KnownScript::Renew,
    ),
    (
        "for v1 , v2 in ipairs ( KEYS ) do if redis.call ( 'exists' , v2 ) == 1 then return 0 end end \
         for v1 , v2 in ipairs ( KEYS ) do redis.call ( 'set' , v2 , ARGV1 , 'px' , ARGV2 ) end \
         return # KEYS",
        KnownScript::Acquire,
    ),
    // django-redis, the second one for keys that need not be there.
    (
        "local v1 = redis.call ( 'exists' , KEYS1 ) if ( v1 == 1 ) then return incrby else return \
         false end",
        KnownScript::Count { held: true },
    ),
    ("return incrby", KnownScript::Count { held: false }),
    // rslock.
    (
        "if get ~= ARGV1 then return 0 else if redis.call ( 'set' , KEYS1 , ARGV1 , 'px' , ARGV2 ) ~= \
         nil then return 1 else return 0 end end",
        KnownScript::Renew,
    ),
];

/// Abbreviations that keep the normal forms readable.
const CALLS: [(&str, &str); 6] = [
    ("redis.call ( 'get' , KEYS1 )", "get"),
    ("redis.call ( 'del' , KEYS1 )", "del"),
    ("redis.call ( 'pttl' , KEYS1 )", "pttl"),
    ("redis.call ( 'pexpire' , KEYS1 , ARGV2 )", "pexpire"),
    ("redis.call ( 'expire' , KEYS1 , ARGV2 )", "expire"),
    ("redis.call ( 'incrby' , KEYS1 , ARGV1 )", "incrby"),
];

#[must_use]
pub fn recognize(script: &[u8]) -> Option<KnownScript> {
    let form = normal_form(str::from_utf8(script).ok()?)?;
    KNOWN.into_iter().find(|(known, _)| *known == form).map(|(_, script)| script)
}

pub(super) fn normal_form(script: &str) -> Option<String> {
    let (mut form, mut names) = (String::new(), Vec::<&str>::new());
    let mut rest = script;
    for _ in 0..TOKENS_MAX {
        rest = skip(rest)?;
        if rest.is_empty() {
            return Some(fold(&form));
        }
        if !form.is_empty() {
            form.push(' ');
        }
        rest = token(rest, &mut form, &mut names)?;
    }
    None
}

/// Appends the first token, and returns what follows it.
fn token<'s>(text: &'s str, form: &mut String, names: &mut Vec<&'s str>) -> Option<&'s str> {
    let first = text.chars().next()?;
    if let '"' | '\'' = first {
        let (inner, rest) = text.get(1..)?.split_once(first)?;
        // An escape could hide the end of the string.
        if inner.contains(['\\', '\n', '\'', '"']) {
            return None;
        }
        form.push('\'');
        form.push_str(&inner.to_ascii_lowercase());
        form.push('\'');
        return Some(rest);
    }
    if first.is_ascii_alphanumeric() || first == '_' {
        let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let (word, rest) = text.split_at(end.unwrap_or(text.len()));
        if first.is_ascii_digit() {
            // Only integers, without a point or an exponent.
            let plain = word.bytes().all(|digit| digit.is_ascii_digit()) && !rest.starts_with('.');
            form.push_str(plain.then_some(word)?);
        } else if word == THEN || WORDS.contains(&word) {
            form.push_str(word);
        } else if word == "pcall" {
            form.push_str("call");
        } else {
            let known = names.iter().position(|name| *name == word);
            let index = known.unwrap_or_else(|| {
                names.push(word);
                names.len() - 1
            });
            form.push('v');
            form.push_str(&(index + 1).to_string());
        }
        return Some(rest);
    }
    let sign = SIGNS.into_iter().find(|sign| text.starts_with(sign))?;
    form.push_str(sign);
    text.strip_prefix(sign)
}

/// Skips spaces, semicolons and comments. `None` if a comment does not end.
fn skip(mut text: &str) -> Option<&str> {
    loop {
        let rest = text.trim_start_matches(|c: char| c.is_ascii_whitespace() || c == ';');
        let Some(comment) = rest.strip_prefix("--") else { return Some(rest) };
        if comment.starts_with("[=") {
            // A long comment with a level, which no known script has.
            return None;
        }
        text = if let Some(long) = comment.strip_prefix("[[") {
            long.split_once("]]")?.1
        } else {
            comment.split_once('\n').map_or("", |(_, rest)| rest)
        };
    }
}

/// Replaces the abbreviated parts.
fn fold(form: &str) -> String {
    let mut form = form.replace("redis . call (", "redis.call (");
    for (list, places) in [("KEYS", 1..=1), ("ARGV", 1..=3)] {
        for place in places {
            form = form.replace(&format!("{list} [ {place} ]"), &format!("{list}{place}"));
        }
    }
    for (call, word) in CALLS {
        form = form.replace(call, word);
    }
    form
}
