//! Refusals on the cluster port.
//!
//! Cluster clients wait and ask for the slots again after CLUSTERDOWN, and know nothing of NOREPLICAS. Both mean that
//! the request had no effect. So a refusal gets that code on its way out, after the statistics have counted it.

use base::{buffer::OutBuf, proto::Style};

/// Renames the reply behind the first `before` bytes, if it is a refusal.
pub(super) fn rename_refusal(out: &mut OutBuf, before: usize, style: Style) {
    let reply = out.pending().get(before..).unwrap_or_default();
    if let Some(renamed) = as_cluster_down(reply, style) {
        let (size, bytes) = (reply.len(), out.tail());
        bytes.truncate(bytes.len() - size);
        bytes.extend(renamed);
    }
}

/// Plain lines are for people, who get the same words on every port.
#[inline]
pub(super) fn as_cluster_down(reply: &[u8], style: Style) -> Option<Vec<u8>> {
    let text = reply.strip_prefix(b"-NOREPLICAS ").filter(|_| style != Style::Plain)?;
    Some([b"-CLUSTERDOWN ", text].concat())
}
