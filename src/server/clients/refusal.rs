//! The NOREPLICAS reply, which explains why a request was not executed. A client library may get it as LOADING.

use cluster::Cluster;
use data::command::op::Answer;

/// The reason why requests are not executed. A refused request has written nothing.
#[derive(Clone, Debug)]
pub struct Refusal(String);

impl Refusal {
    pub const fn new(why: String) -> Self {
        Self(why)
    }

    /// Returns why this node can't serve requests. `otherwise` is used if it votes and reaches a majority.
    pub fn of(cluster: &Cluster, otherwise: &str) -> Self {
        Self(cluster.unavailability().unwrap_or_else(|| otherwise.to_owned()))
    }

    /// Returns the error reply. `is_read` selects the wording for a read or for a write.
    pub fn reply(&self, is_read: bool) -> Answer<'static> {
        let outcome = if is_read { "not read" } else { "not written" };
        Answer::Error(format!("NOREPLICAS {}; {outcome}", self.0).into())
    }
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}
