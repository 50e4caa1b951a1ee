//! SLOWLOG: the latest slow requests.

use std::{borrow::Cow, collections::VecDeque};

use crate::driver::Endpoint;
use base::{
    proto::{Args, reply::ReplyWriter},
    time::Now,
};
use data::command::{Spec, parameters::Settings};

/// Maximum number of arguments that are kept of a request, as in Redis.
const WORDS_MAX: usize = 32;
/// Maximum number of bytes that are kept of an argument, as in Redis.
const WORD_SIZE_MAX: usize = 128;
/// Limit on the bytes that are kept of all arguments together. Every waiting request can hold this many.
const SIZE_MAX: usize = 512;
/// Marker in place of an argument's size: the argument was truncated to [`WORD_SIZE_MAX`]. The number of removed bytes
/// follows as u32, then the truncated argument.
const CUT: u8 = 254;
/// Marker in place of an argument's size: the number of omitted arguments follows as u32.
const MORE: u8 = 255;
const SECRET: &[u8] = b"(redacted)";

#[derive(Clone, Debug, Default)]
pub(crate) struct SlowLog {
    /// The entries, newest first.
    entries: VecDeque<Entry>,
    next_id: u64,
}

#[derive(Clone, Debug)]
struct Entry {
    id: u64,
    /// When the request finished, in Unix seconds.
    at: u64,
    micros: u64,
    words: Box<[u8]>,
    asker: SlowLogClient,
}

/// The client that sent a request.
#[derive(Clone, Debug)]
pub(crate) struct SlowLogClient {
    pub(crate) address: Endpoint,
    pub(crate) name: Box<[u8]>,
}

impl SlowLog {
    /// Adds a request if it was slow.
    pub(crate) fn note(
        &mut self,
        now: Now,
        micros: u64,
        settings: &Settings,
        words: &[u8],
        asker: impl FnOnce() -> SlowLogClient,
    ) {
        let slow = u64::try_from(settings.slower_than_us).is_ok_and(|least| micros >= least);
        if slow && settings.slow_log_len > 0 && !words.is_empty() {
            let (id, at) = (self.next_id, now.wall_ms / 1000);
            self.next_id += 1;
            let (words, asker) = (words.into(), asker());
            self.entries.push_front(Entry { id, at, micros, words, asker });
            self.trim(settings);
        }
    }

    /// Removes the oldest entries over the limit.
    pub(crate) fn trim(&mut self, settings: &Settings) {
        self.entries.truncate(settings.slow_log_len);
    }

    pub(crate) fn reset(&mut self) {
        self.entries.clear();
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the entries for the status page, newest first. They contain no keys or values.
    pub(crate) fn latest(&self, hides_clients: bool) -> impl Iterator<Item = serde_json::Value> {
        self.entries.iter().map(move |entry| {
            let shown = |text: String| if hides_clients { String::new() } else { text };
            let command = unpack(&entry.words).next().unwrap_or_default().to_ascii_uppercase();
            serde_json::json!({
                "at": entry.at,
                "took_us": entry.micros,
                "command": String::from_utf8_lossy(&command),
                "client": shown(entry.asker.address.to_string()),
                "client_name": shown(String::from_utf8_lossy(&entry.asker.name).into_owned()),
            })
        })
    }

    pub(crate) fn show(&self, count: Option<usize>, reply: &mut ReplyWriter<'_>) {
        let count = count.unwrap_or(usize::MAX).min(self.entries.len());
        reply.array(count);
        for entry in self.entries.iter().take(count) {
            reply.array(6);
            reply.integer(entry.id as i64);
            reply.integer(entry.at as i64);
            reply.integer(entry.micros as i64);
            let words: Vec<Cow<'_, [u8]>> = unpack(&entry.words).collect();
            reply.array(words.len());
            words.iter().for_each(|word| reply.bulk(word));
            reply.bulk(entry.asker.address.to_string().as_bytes());
            reply.bulk(&entry.asker.name);
        }
    }
}

pub(crate) const fn is_on(settings: &Settings) -> bool {
    settings.slower_than_us >= 0 && settings.slow_log_len > 0
}

/// Packs the arguments that are kept of a request. They are unpacked only when SLOWLOG shows them, which is rare.
pub(crate) fn pack(called: &'static Spec, args: Args<'_>, words: &mut Vec<u8>) {
    let secret = called.secret_from(args);
    let mut size = 0;
    for (index, word) in args.iter().enumerate() {
        let left = args.len() - index;
        if (index + 1 == WORDS_MAX && left > 1) || size >= SIZE_MAX {
            words.push(MORE);
            words.extend((left as u32).to_le_bytes());
            break;
        }
        let word = if index >= secret { SECRET } else { word };
        if let Some((kept, cut)) =
            word.split_at_checked(WORD_SIZE_MAX).filter(|(_, cut)| !cut.is_empty())
        {
            words.push(CUT);
            words.extend((cut.len() as u32).to_le_bytes());
            words.extend(kept);
            size += kept.len();
        } else {
            words.push(word.len() as u8);
            words.extend(word);
            size += word.len();
        }
    }
}

fn unpack(mut packed: &[u8]) -> impl Iterator<Item = Cow<'_, [u8]>> {
    std::iter::from_fn(move || {
        let (&size, rest) = packed.split_first()?;
        if size < CUT {
            let (word, rest) = rest.split_at_checked(usize::from(size))?;
            packed = rest;
            return Some(Cow::Borrowed(word));
        }
        let (count, rest) = rest.split_first_chunk::<4>()?;
        let count = u32::from_le_bytes(*count);
        if size == MORE {
            packed = rest;
            return Some(Cow::Owned(format!("... ({count} more arguments)").into_bytes()));
        }
        let (word, rest) = rest.split_at_checked(WORD_SIZE_MAX)?;
        packed = rest;
        let more = format!("... ({count} more bytes)");
        Some(Cow::Owned([word, more.as_bytes()].concat()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::{
        limits::Limits,
        proto::{Dialect, Progress, Step, Workspace, next_request},
    };

    #[test]
    fn packed_words_can_be_unpacked() {
        // Sizes around the limits for one argument, for the number of arguments and for the total size.
        let sizes = [vec![0, 3, 40], vec![128], vec![129, 1], vec![9; 40], vec![200; 6], vec![]];
        for sizes in sizes {
            let mut given = vec!["mget".to_owned(), "k".to_owned()];
            given.extend(sizes.iter().map(|size| "a".repeat(*size)));
            let words: Vec<String> =
                given.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
            let request = format!("*{}\r\n{}", words.len(), words.concat());
            let (limits, mut workspace) = (Limits::DEFAULT, Workspace::default());
            let (dialect, mut progress) = (Dialect::Resp, Progress::default());
            let bytes = request.as_bytes();
            let step = next_request(bytes, dialect, false, &limits, &mut workspace, &mut progress);
            let Step::Complete { args, .. } = step else { panic!("{step:?}") };
            let mut packed = Vec::new();
            pack(Spec::of(args).expect("a command"), args, &mut packed);
            let unpacked: Vec<String> =
                unpack(&packed).map(|word| String::from_utf8_lossy(&word).into_owned()).collect();
            assert_eq!(unpacked, shown(&given), "{sizes:?}");
        }
        assert_eq!(unpack(&[]).count(), 0);
    }

    /// Returns the arguments as SLOWLOG should show them.
    fn shown(given: &[String]) -> Vec<String> {
        let (mut shown, mut size) = (Vec::new(), 0);
        for (index, word) in given.iter().enumerate() {
            let left = given.len() - index;
            if (index == 31 && left > 1) || size >= 512 {
                shown.push(format!("... ({left} more arguments)"));
                break;
            }
            size += word.len().min(128);
            shown.push(match word.len() {
                0..=128 => word.clone(),
                long => format!("{}... ({} more bytes)", &word[..128], long - 128),
            });
        }
        shown
    }
}
