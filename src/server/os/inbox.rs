//! Collects short inputs from several clients, and hands them to the node together.
//!
//! Without pipelining, each read brings one request. Handled one by one, each request would stall on its own cache
//! misses, and run code that the preceding system call has evicted from the processor's caches.

use std::ops::Range;

use base::time::Now;
use data::store::PREFETCH_MAX;
use node::{LinkId, Node};

/// Maximum size of an input that is collected. A longer one is not worth copying: it is a pipeline, or its cost is
/// dominated by its value.
const SHORT_MAX: usize = 512;
const SHORT_REPLY_MAX: usize = 16 * 1024;

#[derive(Debug, Default)]
pub(super) struct Inbox {
    bytes: Vec<u8>,
    /// The link of each collected input, and its range in `bytes`. There are always fewer than [`PREFETCH_MAX`].
    inputs: Vec<(LinkId, Range<usize>)>,
    /// Whether the last inputs had long replies. Inputs are then not collected, because many such replies would not
    /// stay in the cache until they are sent.
    has_long_replies: bool,
}

impl Inbox {
    /// Adds an input. The node gets inputs in the order of these calls, at the latest in [`Inbox::flush`].
    pub(super) fn push(&mut self, node: &mut Node, now: Now, link: LinkId, bytes: &[u8]) {
        if bytes.len() > SHORT_MAX {
            self.flush(node, now);
            return node.handle_bytes(now, link, bytes);
        }
        self.inputs.push((link, self.bytes.len()..self.bytes.len() + bytes.len()));
        self.bytes.extend_from_slice(bytes);
        if self.inputs.len() == PREFETCH_MAX || self.has_long_replies {
            self.flush(node, now);
        }
    }

    pub(super) fn flush(&mut self, node: &mut Node, now: Now) {
        if self.inputs.is_empty() {
            return;
        }
        let short = node.client_buffers() + self.inputs.len() * SHORT_REPLY_MAX;
        let inputs = self.inputs.iter().map(|(link, range)| (*link, &self.bytes[range.clone()]));
        if inputs.len() > 1 {
            node.prefetch_inputs(inputs.clone());
        }
        inputs.for_each(|(link, bytes)| node.handle_bytes(now, link, bytes));
        self.has_long_replies = node.client_buffers() > short;
        self.inputs.clear();
        self.bytes.clear();
    }
}
