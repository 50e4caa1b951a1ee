//! What a node does while a member still runs protocol 18. The next release can delete this module.

mod requests;

pub(crate) use requests::{check_request, check_script};
