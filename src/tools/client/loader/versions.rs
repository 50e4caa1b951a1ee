//! Raises the versions of a cluster above those of another, because clients use them as fencing tokens.

use base::record::Version;
use data::store::strong::VERSIONS_STREAM;
use tool::{Failure, output::escape_controls};

use super::{Destination, Loader};
use crate::{Value, append_request, elements};

/// Returns the request with which the shard of `slot` raises its versions above `highest`.
pub fn raise_request(slot: &str, highest: Version) -> [String; 7] {
    let mut batch = Vec::new();
    append_request(&["FOLLOW", "RAISE", &format!("{:032x}", highest.to_bits())], &mut batch);
    let batch = String::from_utf8_lossy(&batch);
    ["FOLLOW", "APPLY", slot, VERSIONS_STREAM, "", "", &batch].map(str::to_owned)
}

impl Loader {
    /// Makes all later versions of every shard higher than `highest`. Returns the cluster's error if it refuses that.
    /// Other servers have no versions, and are left alone.
    pub fn raise_versions(&mut self, highest: Version) -> Result<Option<String>, Failure> {
        // A proxy that lacks HELLO may close the connection at an unknown command.
        if self.pipeline.run(|connection| Ok(connection.server.is_none()))? {
            return Ok(None);
        }
        let shards = self.pipeline.call(&[b"FOLLOW", b"STATUS"])?;
        if let Some(error) = shards.error() {
            return Ok((!error.contains("unknown command")).then(|| escape_controls(error)));
        }
        for shard in elements(&shards) {
            // The third field lists the ends of the shard's ranges of slots.
            let first = elements(shard).get(2).and_then(|ends| elements(ends).first());
            let Some(Value::Integer(slot)) = first else { continue };
            let request = raise_request(&slot.to_string(), highest);
            if let Some(error) = self.pipeline.run(|connection| connection.call(&request))?.error()
            {
                return Ok(Some(escape_controls(error)));
            }
        }
        Ok(None)
    }

    /// Returns whether a key is missing, or is known to have at least this version.
    pub fn has_reached(
        &mut self,
        db: Destination,
        key: &[u8],
        version: Version,
    ) -> Result<bool, Failure> {
        let reply = self.pipeline.call_in(db, &[b"VERSION", key]);
        let reply = reply.map_err(|error| self.pipeline.node.unreachable(&error))?;
        let bits = u128::from_str_radix(&reply.lossy_text(), 16);
        Ok(reply == Value::Null || bits.is_ok_and(|bits| bits >= version.to_bits()))
    }
}
