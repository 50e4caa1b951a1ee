//! The payload that DUMP returns and RESTORE accepts.
//!
//! ```text
//!   type code u8, the value as in a file, version of RDB u16, CRC-64 of all before it u64
//! ```
//! Both numbers are little-endian. As with files, no version is rejected, but an unknown type code is.

use super::{
    decode::{self, Decoded},
    encode,
    input::{CRC, Input},
    value::Value,
};

/// The first RDB version number that is specific to Valkey.
const VALKEY_SINCE: u16 = 80;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadPayload {
    Checksum,
    Malformed,
    /// An unknown type code, which may come from a later release.
    UnknownType(u8),
}

/// Serializes a value as a DUMP payload. Redis 7.2 and later can restore any value, and Redis 5 and later any but a
/// stream.
#[must_use]
pub fn dump(value: &Value) -> Vec<u8> {
    let mut payload = Vec::new();
    let version = encode::value(value, &mut payload);
    seal(payload, version)
}

/// Completes a payload by appending the version and the checksum to `body`, which is a type code and a value.
#[must_use]
pub fn seal(mut body: Vec<u8>, version: u16) -> Vec<u8> {
    body.extend(version.to_le_bytes());
    body.extend(CRC.checksum(&body).to_le_bytes());
    body
}

/// Decodes a payload whose value may take at most `size_max` bytes in memory. The value [may have
/// duplicates](Value::has_duplicates).
///
/// # Errors
/// If the bytes are not a payload that a known server writes.
pub fn load(payload: &[u8], size_max: u64) -> Result<Decoded, BadPayload> {
    let checked = payload
        .split_last_chunk()
        .filter(|(rest, sum)| CRC.checksum(rest) == u64::from_le_bytes(**sum));
    let (body, version) =
        checked.and_then(|(rest, _)| rest.split_last_chunk()).ok_or(BadPayload::Checksum)?;
    let (code, rest) = body.split_first().ok_or(BadPayload::Malformed)?;
    let (mut input, valkey) = (Input::new(rest), u16::from_le_bytes(*version) >= VALKEY_SINCE);
    match decode::value(&mut input, (*code, valkey), size_max) {
        Ok(None) => Err(BadPayload::UnknownType(*code)),
        Ok(Some(decoded)) if input.bytes.is_empty() => Ok(decoded),
        Ok(Some(_)) | Err(_) => Err(BadPayload::Malformed),
    }
}
