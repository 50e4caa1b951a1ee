//! Writes the numbers and strings of the RDB format.

/// Where encoded bytes go.
pub trait Output {
    fn put(&mut self, bytes: &[u8]);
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

pub fn string(string: &[u8], out: &mut impl Output) {
    number(string.len() as u64, out);
    out.put(string);
}

pub fn number(number: u64, out: &mut impl Output) {
    match number {
        0..0x40 => out.put(&[number as u8]),
        0x40..0x4000 => out.put(&(0x4000 | number as u16).to_be_bytes()),
        0x4000..=0xffff_ffff => out.put(&(0x80 << 32 | number).to_be_bytes()[3..]),
        _ => out.put(&(0x81 << 64 | u128::from(number)).to_be_bytes()[7..]),
    }
}
