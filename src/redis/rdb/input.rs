//! Reads the numbers and strings of an RDB file, and computes the checksum of everything read.

use std::{
    fmt::Display,
    io::{self, BufRead, ErrorKind},
};

use crc::{CRC_64_REDIS, Crc, Digest, Table};

pub(super) static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

pub(super) struct Input<R> {
    pub(super) bytes: R,
    pub(super) offset: u64,
    digest: Digest<'static, u64, Table<16>>,
}

impl<R: BufRead> Input<R> {
    pub(super) fn new(bytes: R) -> Self {
        Self { bytes, offset: 0, digest: CRC.digest() }
    }

    pub(super) fn checksum(&self) -> u64 {
        self.digest.clone().finalize()
    }

    pub(super) fn invalid(&self, what: impl Display) -> io::Error {
        io::Error::new(ErrorKind::InvalidData, format!("byte {}: {what}", self.offset))
    }

    /// Reads `count` bytes and passes them to `take` in chunks, so that no memory is reserved for a declared length.
    fn pass(&mut self, mut count: u64, mut take: impl FnMut(&[u8])) -> io::Result<()> {
        while count > 0 {
            let ready = self.bytes.fill_buf()?;
            let size = count.min(ready.len() as u64) as usize;
            if size == 0 {
                return Err(self.invalid("cut off or damaged: the file ends too early"));
            }
            self.digest.update(&ready[..size]);
            take(&ready[..size]);
            self.bytes.consume(size);
            self.offset += size as u64;
            count -= size as u64;
        }
        Ok(())
    }

    pub(super) fn skip(&mut self, count: u64) -> io::Result<()> {
        self.pass(count, |_| {})
    }

    pub(super) fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let (mut array, mut filled) = ([0; N], 0);
        self.pass(N as u64, |part| {
            array[filled..filled + part.len()].copy_from_slice(part);
            filled += part.len();
        })?;
        Ok(array)
    }

    pub(super) fn byte(&mut self) -> io::Result<u8> {
        self.array().map(|[byte]| byte)
    }

    pub(super) fn number(&mut self) -> io::Result<u64> {
        let first = self.byte()?;
        self.number_from(first)
    }

    fn number_from(&mut self, first: u8) -> io::Result<u64> {
        Ok(match first {
            0..0x40 => first.into(),
            0x40..0x80 => u16::from_be_bytes([first - 0x40, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            _ => return Err(self.invalid("damaged: no length begins like this")),
        })
    }

    /// Reads a string, and replaces `out` with its first `limit` bytes. Returns whether that is the whole string.
    pub(super) fn string(&mut self, limit: usize, out: &mut Vec<u8>) -> io::Result<bool> {
        out.clear();
        let integer: i32 = match self.byte()? {
            0xc0 => i8::from_le_bytes(self.array()?).into(),
            0xc1 => i16::from_le_bytes(self.array()?).into(),
            0xc2 => i32::from_le_bytes(self.array()?),
            0xc3 => return self.compressed(limit, out),
            first => {
                let size = self.number_from(first)?;
                let kept = size.min(limit as u64);
                self.pass(kept, |part| out.extend_from_slice(part))?;
                self.skip(size - kept)?;
                return Ok(kept == size);
            }
        };
        let mut digits = itoa::Buffer::new();
        let digits = digits.format(integer);
        out.extend(digits.bytes().take(limit));
        Ok(digits.len() <= limit)
    }

    /// Like `string`, for an LZF-compressed string, which consists of runs of literal bytes and back-references to
    /// earlier output.
    fn compressed(&mut self, limit: usize, out: &mut Vec<u8>) -> io::Result<bool> {
        const DAMAGED: &str = "damaged: a compressed string is malformed";
        let (packed, size) = (self.number()?, self.number()?);
        let (end, whole) = (self.offset.saturating_add(packed), size <= limit as u64);
        while self.offset < end && out.len() < limit {
            let token = self.byte()?;
            let (high, low) = (usize::from(token / 32), token % 32);
            if high == 0 {
                self.pass(u64::from(low) + 1, |part| out.extend_from_slice(part))?;
                continue;
            }
            let count = 2 + high + usize::from(if high == 7 { self.byte()? } else { 0 });
            let distance = 1 + usize::from(u16::from_be_bytes([low, self.byte()?]));
            let from = out.len().checked_sub(distance).ok_or_else(|| self.invalid(DAMAGED))?;
            // The source may overlap the bytes being added, which then repeat it. Each copy doubles it.
            let end = out.len() + count;
            while out.len() < end {
                out.extend_from_within(from..out.len().min(from + end - out.len()));
            }
        }
        if self.offset > end || (whole && (self.offset, out.len() as u64) != (end, size)) {
            return Err(self.invalid(DAMAGED));
        }
        out.truncate(limit);
        self.skip(end - self.offset)?;
        Ok(whole)
    }
}
