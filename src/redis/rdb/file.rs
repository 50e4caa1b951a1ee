//! Writes what an RDB file has around its values.

use super::{
    encode::Encoding,
    indexes,
    input::CRC,
    libraries,
    opcodes::{DB_SIZES, END, EXPIRY_MS, FUNCTIONS, PROPERTY, SELECT},
    output::{Output, number, string},
    payload::VALKEY_SINCE,
};

/// The oldest RDB version that holds function libraries.
pub const LIBRARIES_SINCE: u16 = libraries::VERSION;
/// The auxiliary field that names the server for which a file was written. Only quorate reads it.
pub const RECEIVER: &str = "quorate-receiver";

pub fn header(version: u16, out: &mut Vec<u8>) {
    let text = match version {
        VALKEY_SINCE.. => format!("VALKEY{version:03}"),
        _ => format!("REDIS{version:04}"),
    };
    out.put(text.as_bytes());
}

/// Writes an auxiliary field.
pub fn property(name: &str, value: &str, out: &mut Vec<u8>) {
    out.push(PROPERTY);
    string(name.as_bytes(), out);
    string(value.as_bytes(), out);
}

/// Writes the encoded definition of a search index.
pub fn index(definition: &[u8], out: &mut Vec<u8>) {
    out.push(PROPERTY);
    string(indexes::PROPERTY_NAME, out);
    string(definition, out);
}

pub fn library(code: &[u8], out: &mut Vec<u8>) {
    out.push(FUNCTIONS);
    string(code, out);
}

/// Makes the following keys belong to a database. `sizes` is the number of all its keys and of those that expire, which
/// lets the reader allocate its tables at once.
pub fn select(db: u8, sizes: Option<(u64, u64)>, out: &mut Vec<u8>) {
    out.push(SELECT);
    number(db.into(), out);
    if let Some((keys, expiring)) = sizes {
        out.push(DB_SIZES);
        number(keys, out);
        number(expiring, out);
    }
}

/// Writes what precedes the value of a key.
pub fn key(name: &[u8], expires_at_ms: Option<u64>, of: Encoding, out: &mut impl Output) {
    if let Some(at_ms) = expires_at_ms {
        out.put(&[EXPIRY_MS]);
        out.put(&i64::try_from(at_ms).unwrap_or(i64::MAX).to_le_bytes());
    }
    out.put(&[of.code()]);
    string(name, out);
}

/// Ends a file whose bytes so far have this checksum.
pub fn end(checksum: u64, out: &mut Vec<u8>) {
    out.push(END);
    out.put(&extend_checksum(checksum, &[END]).to_le_bytes());
}

/// Returns the checksum of some bytes followed by `more`. That of no bytes is 0.
pub fn extend_checksum(checksum: u64, more: &[u8]) -> u64 {
    // The algorithm is a reflected one, so the digest reverses its initial value.
    let mut digest = CRC.digest_with_initial(checksum.reverse_bits());
    digest.update(more);
    digest.finalize()
}
