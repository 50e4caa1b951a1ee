//! Writes the commands that are propagated to a Redis replica, as RESP arrays.

/// A command has at most this many members, fields or IDs, so that no replica needs a large array of arguments.
const ITEMS_MAX: usize = 1024;

/// Appends commands to a buffer.
#[derive(Debug)]
pub(crate) struct Commands<'a> {
    out: &'a mut Vec<u8>,
    /// Number of commands so far.
    pub(crate) count: usize,
}

impl<'a> Commands<'a> {
    pub(crate) const fn new(out: &'a mut Vec<u8>) -> Self {
        Self { out, count: 0 }
    }

    /// Writes a whole command.
    pub(crate) fn command(&mut self, words: &[&[u8]]) {
        self.begin(words, 0);
    }

    /// Starts a command with the words `head`. The caller must add `more` words.
    pub(crate) fn begin(&mut self, head: &[&[u8]], more: usize) -> &mut Self {
        self.count += 1;
        self.length(b'*', head.len() + more);
        head.iter().fold(self, |commands, word| commands.word(word))
    }

    pub(crate) fn word(&mut self, word: &[u8]) -> &mut Self {
        self.length(b'$', word.len());
        self.out.extend_from_slice(word);
        self.out.extend_from_slice(b"\r\n");
        self
    }

    pub(crate) fn number(&mut self, number: impl itoa::Integer) -> &mut Self {
        self.word(itoa::Buffer::new().format(number).as_bytes())
    }

    /// Writes as many commands that start with `head` as the items need, and none if there are no items. `write` adds
    /// the `width` words of an item.
    pub(crate) fn for_all<T>(
        &mut self,
        head: &[&[u8]],
        (items, width): (&[T], usize),
        write: impl Fn(&mut Self, &T),
    ) {
        for some in batches(items) {
            self.begin(head, some.len() * width);
            some.iter().for_each(|item| write(self, item));
        }
    }

    /// Like `for_all`, for items that are single words.
    pub(crate) fn for_words(&mut self, head: &[&[u8]], words: &[&[u8]]) {
        self.for_all(head, (words, 1), |commands, word| _ = commands.word(word));
    }

    /// Sets or clears the expiry time of a key.
    pub(crate) fn expiry(&mut self, key: &[u8], at_ms: Option<u64>) {
        match at_ms {
            Some(at_ms) => _ = self.begin(&[b"PEXPIREAT", key], 1).number(at_ms),
            None => self.command(&[b"PERSIST", key]),
        }
    }

    /// Appends `count` commands that are already written.
    pub(crate) fn written(&mut self, count: usize, bytes: &[u8]) {
        self.count += count;
        self.out.extend_from_slice(bytes);
    }

    #[inline(always)]
    fn length(&mut self, mark: u8, length: usize) {
        if length < 10 {
            return self.out.extend_from_slice(&[mark, b'0' + length as u8, b'\r', b'\n']);
        }
        self.out.push(mark);
        self.out.extend_from_slice(itoa::Buffer::new().format(length).as_bytes());
        self.out.extend_from_slice(b"\r\n");
    }
}

/// Splits items into the parts that go into one command each.
pub(crate) fn batches<T>(items: &[T]) -> impl Iterator<Item = &[T]> {
    items.chunks(ITEMS_MAX)
}
