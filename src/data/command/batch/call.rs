//! A script as a step of a batch. It has all that the leader needs, which may not know the script or
//! the user yet.
//!
//! ```text
//!  0  style      u8
//!  1  read only  u8
//!  2  text, user, shortage, keys, arguments   each after its size u32; so is each key and argument
//! ```

use base::{
    proto::{Args, Style},
    record::KEY_SIZE_MAX,
};

/// In the order of their codes.
const STYLES: [Style; 3] = [Style::Plain, Style::Resp, Style::Resp3];

/// `W` is [`Args`] before it is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call<'a, W = Words<'a>> {
    pub text: &'a [u8],
    pub keys: W,
    pub arguments: W,
    /// Of the client.
    pub style: Style,
    pub read_only: bool,
    /// The name and permissions of the user; empty for one who may do everything.
    pub user: &'a [u8],
    /// The error for writes that add data, if the client's node refuses them.
    pub shortage: Option<&'a str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Words<'a>(&'a [u8]);

impl<'a> Words<'a> {
    /// Encodes arguments into an empty buffer.
    pub fn of(args: Args<'_>, out: &'a mut Vec<u8>) -> Self {
        out.reserve(args.iter().map(|word| 4 + word.len()).sum());
        args.iter().for_each(|word| push_sized(out, word));
        Self(out)
    }

    pub fn iter(mut self) -> impl Iterator<Item = &'a [u8]> {
        std::iter::from_fn(move || next_sized(&mut self.0))
    }

    fn decode(bytes: &'a [u8], size_max: usize) -> Option<Self> {
        let mut rest = bytes;
        while !rest.is_empty() {
            next_sized(&mut rest).filter(|word| word.len() <= size_max)?;
        }
        Some(Self(bytes))
    }
}

impl<W> Call<'_, W> {
    fn encode_head(&self, out: &mut Vec<u8>) {
        let style = STYLES.iter().position(|style| *style == self.style).unwrap_or_default();
        out.extend_from_slice(&[style as u8, u8::from(self.read_only)]);
        for field in [self.text, self.user, self.shortage.unwrap_or_default().as_bytes()] {
            push_sized(out, field);
        }
    }
}

impl Call<'_, Args<'_>> {
    #[must_use]
    pub fn encoded(&self) -> EncodedCall {
        let size = |words: Args<'_>| words.iter().map(|word| 4 + word.len()).sum::<usize>();
        let lists = [self.keys, self.arguments].map(|words| (words, size(words)));
        let mut out = Vec::with_capacity(32 + self.text.len() + lists[0].1 + lists[1].1);
        self.encode_head(&mut out);
        for (words, size) in lists {
            out.extend_from_slice(&(size as u32).to_le_bytes());
            words.iter().for_each(|word| push_sized(&mut out, word));
        }
        EncodedCall(out)
    }
}

#[derive(Clone, Debug)]
pub struct EncodedCall(Vec<u8>);

impl EncodedCall {
    /// # Panics
    /// If a key is longer than commands allow.
    #[must_use]
    pub fn call(&self) -> Call<'_> {
        Call::decode(&self.0).expect("encoded by ourselves")
    }

    #[must_use]
    pub const fn size(&self) -> usize {
        self.0.len()
    }
}

impl<'a> Call<'a> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(32 + self.text.len() + self.keys.0.len() + self.arguments.0.len());
        self.encode_head(out);
        push_sized(out, self.keys.0);
        push_sized(out, self.arguments.0);
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (&[style, read_only @ (0 | 1)], mut rest) = bytes.split_first_chunk()? else {
            return None;
        };
        let call = Self {
            style: *STYLES.get(usize::from(style))?,
            read_only: read_only == 1,
            text: next_sized(&mut rest)?,
            user: next_sized(&mut rest)?,
            shortage: match next_sized(&mut rest)? {
                [] => None,
                error => Some(str::from_utf8(error).ok()?),
            },
            keys: Words::decode(next_sized(&mut rest)?, KEY_SIZE_MAX)?,
            arguments: Words::decode(next_sized(&mut rest)?, usize::MAX)?,
        };
        rest.is_empty().then_some(call)
    }
}

pub(super) fn push_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

pub(super) fn next_sized<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (size, rest) = bytes.split_first_chunk::<4>()?;
    let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*size) as usize)?;
    *bytes = rest;
    Some(body)
}
