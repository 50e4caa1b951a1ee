//! Replies as lists of printable tokens, and the masks that hide what may differ between runs.

use xxhash_rust::xxh3::xxh3_64;

/// In RESP, one token for each line, except that a string with its length is one token in double quotes. In the text
/// protocol, one token for each line. Remarks of the test are in parentheses.
pub(super) type Tokens = Vec<String>;

pub(super) fn of_resp(mut bytes: &[u8]) -> Tokens {
    let mut tokens = Tokens::new();
    while !bytes.is_empty() {
        let end = bytes.windows(2).position(|pair| pair == b"\r\n").expect("a line ends with CRLF");
        let line = printable(&bytes[..end]);
        bytes = &bytes[end + 2..];
        match line.strip_prefix(['$', '=']).and_then(|size| size.parse::<usize>().ok()) {
            Some(size) => {
                let sigil = if line.starts_with('=') { "=" } else { "" };
                tokens.push(format!("{sigil}\"{}\"", printable(&bytes[..size])));
                bytes = bytes[size..].strip_prefix(b"\r\n").expect("a string ends with CRLF");
            }
            None => tokens.push(line),
        }
    }
    tokens
}

pub(super) fn of_text(bytes: &[u8]) -> Tokens {
    let lines = bytes.split_inclusive(|byte| *byte == b'\n');
    lines.map(|line| printable(line.strip_suffix(b"\n").expect("a line ends with LF"))).collect()
}

fn printable(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if !bytes.iter().any(|byte| matches!(byte, ..b' ' | b'\\' | 0x7f..)) => {
            text.to_owned()
        }
        _ => bytes.escape_ascii().to_string().replace("\\\"", "\"").replace("\\'", "'"),
    }
}

fn array_length(token: &str) -> Option<usize> {
    token.strip_prefix('*')?.parse().ok()
}

/// Returns how many tokens the first `count` values of a RESP2 reply have.
pub(super) fn length_of(count: usize, tokens: &[String]) -> usize {
    let (mut missing, mut at) = (count, 0);
    while missing > 0 {
        missing = missing - 1 + array_length(&tokens[at]).unwrap_or(0);
        at += 1;
    }
    at
}

/// Returns the lines that the text protocol usually has for a RESP2 reply.
pub(super) fn usual_text(mut resp2: &[String]) -> Tokens {
    let mut lines = Tokens::new();
    while let Some((token, rest)) = resp2.split_first() {
        resp2 = rest;
        if let Some(count) = array_length(token) {
            let elements;
            (elements, resp2) = rest.split_at(length_of(count, rest));
            lines.extend(usual_text(elements));
            lines.push("END".to_owned());
            continue;
        }
        match (token.as_str(), token.split_at(1)) {
            ("$-1", _) => lines.push("Not Found".to_owned()),
            ("*-1", _) => lines.push("Not Set".to_owned()),
            ("\"\"", _) | (_, ("(", _)) => lines.push(token.clone()),
            (_, ("\"", text)) if text.contains("\\n") => {
                let text = text[..text.len() - 1].replace("\\r\\n", "\\n");
                lines.extend(text.split_terminator("\\n").chain(["END"]).map(str::to_owned));
            }
            (_, ("\"", text)) => lines.push(text[..text.len() - 1].to_owned()),
            (_, (_, text)) => lines.push(text.to_owned()),
        }
    }
    lines
}

/// Applies a mask of `requests.txt`. In an error, only numbers are masked.
pub(super) fn mask(mut tokens: Tokens, mask: &str) -> Tokens {
    let is_header =
        |token: &str| token.starts_with(['*', '%', '~', '>']) && token[1..].parse::<u32>().is_ok();
    let is_error = ["-", "ERR ", "(not queued)"]
        .iter()
        .any(|start| tokens.first().is_some_and(|first| first.starts_with(start)));
    match mask {
        _ if mask != "numbers" && is_error => {}
        "sorted" => tokens.sort_by_cached_key(|token| (!is_header(token), token.clone())),
        "numbers" => {
            for token in tokens.iter_mut().filter(|token| !is_header(token) && *token != "$-1") {
                *token = without_numbers(token);
            }
        }
        "names" => tokens = field_names(&tokens.join("\\n")),
        "words" => {
            let text = without_numbers(&tokens.join(" ").replace("\\r", " ").replace("\\n", " "));
            tokens = text.split(|c: char| !c.is_alphabetic()).map(str::to_owned).collect();
            tokens.retain(|word| word.len() > 1);
            tokens.sort();
            tokens.dedup();
        }

        "type" => tokens = vec![format!("{}...", &tokens[0][..1])],
        "digest" => {
            tokens = vec![format!("(digest {:016x})", xxh3_64(tokens.join("\n").as_bytes()))]
        }
        _ => panic!("no mask is called {mask}"),
    }
    tokens
}

/// Replaces each number, and each hexadecimal ID, with `#`.
fn without_numbers(text: &str) -> String {
    let (mut masked, mut rest) = (String::new(), text);
    while let Some(next) = rest.chars().next() {
        let run = |is_digit: fn(&u8) -> bool| rest.bytes().take_while(is_digit).count();
        let hex = run(u8::is_ascii_hexdigit);
        let digits = if hex >= 16 { hex } else { run(u8::is_ascii_digit) };
        masked.push(if digits > 0 { '#' } else { next });
        rest = &rest[digits.max(next.len_utf8())..];
    }
    masked
}

/// Returns each heading `# Name`, and each name in `name:value`, `name=value` or a JSON object, once.
fn field_names(text: &str) -> Tokens {
    let text = text.replace("\\r", " ").replace("\\n", " ").replace("# ", "#").replace('"', "");
    let mut names = Tokens::new();
    for word in text.split_inclusive([' ', ',', ':', '=', '{', '[']) {
        let is_name = word.starts_with(char::is_alphabetic) && word.ends_with([':', '=']);
        let name = word.trim_end_matches([' ', ':', '=']);
        if (is_name || word.starts_with('#')) && name != "txt" && !names.iter().any(|it| it == name)
        {
            names.push(name.to_owned());
        }
    }
    names
}
