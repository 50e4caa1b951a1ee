//! The arguments of a request as SLOWLOG shows them: shortened, and without secrets.

use super::spec::Spec;
use base::proto::Args;

/// Maximum number of arguments that are kept of a request, as in Redis.
const WORDS_MAX: usize = 32;
/// Maximum number of bytes that are kept of an argument, as in Redis.
const WORD_SIZE_MAX: usize = 128;

#[derive(Clone, Debug)]
pub struct Abridged {
    pub called: &'static Spec,
    words: Vec<Vec<u8>>,
}

impl Abridged {
    #[must_use]
    pub fn of(called: &'static Spec, args: Args<'_>) -> Self {
        let secret = called.secret_from(args);
        let words = args.iter().take(WORDS_MAX).enumerate().map(|(index, word)| {
            if index + 1 == WORDS_MAX && args.len() > WORDS_MAX {
                format!("... ({} more arguments)", args.len() - index).into_bytes()
            } else if index >= secret {
                b"(redacted)".to_vec()
            } else if word.len() > WORD_SIZE_MAX {
                let more = format!("... ({} more bytes)", word.len() - WORD_SIZE_MAX);
                [&word[..WORD_SIZE_MAX], more.as_bytes()].concat()
            } else {
                word.to_vec()
            }
        });
        Self { called, words: words.collect() }
    }

    pub fn words(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.words.iter().map(Vec::as_slice)
    }
}
