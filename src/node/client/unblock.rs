//! CLIENT UNBLOCK. Only the leader ends a wait, so the answer is held back until the other client has its reply. The
//! next request then finds that client no longer waiting, as in Redis.

use crate::{
    LinkId,
    client::{connections::Connections, state::Caller},
    strong::Engine,
};

/// Who has ended the wait of which client. Each counts among its connection's open requests.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Unblocks(Vec<(Caller, LinkId)>);

impl Unblocks {
    pub(crate) fn begin(&mut self, caller: Caller, waiting: LinkId) {
        self.0.push((caller, waiting));
    }

    /// Answers those whose wait is over.
    #[inline]
    pub(crate) fn run(&mut self, strong: &Engine, table: &mut Connections) {
        for (caller, _) in self.0.extract_if(.., |(_, waiting)| !strong.is_ending_wait(*waiting)) {
            table.reply(caller, |reply| reply.integer(1));
        }
    }

    pub(super) fn forget(&mut self, link: LinkId) {
        self.0.retain(|((caller, _), _)| *caller != link);
    }
}
