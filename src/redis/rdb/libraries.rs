//! The payload that FUNCTION DUMP returns and FUNCTION RESTORE accepts.
//!
//! ```text
//!   for each library: opcode 245 u8, its code as a string
//!   version of RDB u16, CRC-64 of all before it u64
//! ```

use super::{
    input::Input,
    opcodes::FUNCTIONS,
    output::string,
    payload::{seal, unseal},
};

/// The opcode that the release candidates of Redis 7.0 used instead of [`FUNCTIONS`].
const EARLY_LIBRARY: u8 = 246;
/// The RDB version of Redis 7.0, the first with functions. Every later server accepts it.
pub(super) const VERSION: u16 = 10;
/// Bytes that a library counts for in addition to its code, so that a payload of empty ones can't fill the memory.
const LIBRARY_COST: usize = 32;

pub const LIBRARIES_TOO_LARGE: &str = "ERR the libraries in the payload are too large";

/// Serializes the code of each library.
pub fn dump_libraries<'a>(codes: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut body = Vec::new();
    for code in codes {
        body.push(FUNCTIONS);
        string(code, &mut body);
    }
    seal(body, VERSION)
}

/// Returns the code of each library. Together they may have at most `size_max` bytes.
///
/// # Errors
/// The error reply, if the bytes are not such a payload.
pub fn load_libraries(payload: &[u8], size_max: usize) -> Result<Vec<Vec<u8>>, &'static str> {
    let (body, _) = unseal(payload).ok_or("ERR DUMP payload version or checksum are wrong")?;
    let (mut input, mut codes, mut room) = (Input::new(body), Vec::new(), size_max);
    while let Ok(opcode) = input.byte() {
        match opcode {
            FUNCTIONS => {}
            EARLY_LIBRARY => return Err("ERR Pre-GA function format not supported"),
            _ => return Err("ERR given type is not a function"),
        }
        let mut code = Vec::new();
        let is_whole = input.string(room, &mut code);
        let is_whole = is_whole.map_err(|_| "ERR Failed loading library payload")?;
        let left = room.checked_sub(code.len() + LIBRARY_COST).filter(|_| is_whole);
        room = left.ok_or(LIBRARIES_TOO_LARGE)?;
        codes.push(code);
    }
    Ok(codes)
}
