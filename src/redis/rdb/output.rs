//! Writes the numbers and strings of the RDB format.

use base::proto::integer;

/// Where encoded bytes go.
pub trait Output: Sized {
    fn put(&mut self, bytes: &[u8]);

    /// Writes a string with its size. An output may compress it.
    #[inline]
    fn put_string(&mut self, string: &[u8]) {
        plain_string(string, self);
    }

    /// Whether the parts of a string of this size should be joined for [`Output::put_string`].
    fn wants_joined(&self, _size: usize) -> bool {
        false
    }
}

/// An output that only counts its bytes.
pub(super) struct Size(pub(super) usize);

impl Output for Vec<u8> {
    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

impl Output for Size {
    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }
}

#[inline]
pub fn string(string: &[u8], out: &mut impl Output) {
    out.put_string(string);
}

pub fn plain_string(string: &[u8], out: &mut impl Output) {
    number(string.len() as u64, out);
    out.put(string);
}

/// Writes a string as an integer, if it is the decimal form of one that has 32 bits.
pub fn short_string(string: &[u8], out: &mut impl Output) {
    let Some(number) = integer(string).and_then(|number| i32::try_from(number).ok()) else {
        return plain_string(string, out);
    };
    let [a, b, c, d] = number.to_le_bytes();
    match number {
        -0x80..0x80 => out.put(&[0xc0, a]),
        -0x8000..0x8000 => out.put(&[0xc1, a, b]),
        _ => out.put(&[0xc2, a, b, c, d]),
    }
}

/// Writes what precedes the `compressed` bytes of a string of `size` bytes.
pub fn begin_compressed(compressed: usize, size: usize, out: &mut impl Output) {
    out.put(&[0xc3]);
    number(compressed as u64, out);
    number(size as u64, out);
}

pub fn number(number: u64, out: &mut impl Output) {
    match number {
        0..0x40 => out.put(&[number as u8]),
        0x40..0x4000 => out.put(&(0x4000 | number as u16).to_be_bytes()),
        0x4000..=0xffff_ffff => out.put(&(0x80 << 32 | number).to_be_bytes()[3..]),
        _ => out.put(&(0x81 << 64 | u128::from(number)).to_be_bytes()[7..]),
    }
}
