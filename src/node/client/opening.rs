//! Accepted links: whether they are let in, and whether a client or a member is at the other end.

use crate::{
    Addresses, LinkId, Node, Proof,
    admin::load::Asked,
    client::{
        Input, accounts,
        state::{Client, ClientInfo, Wrote},
    },
    conn::{Connection, Ticket},
    wire::PEER_BYTE,
};
use base::{
    probe::{Hook, Mutant, planted, reached},
    time::Now,
};

impl Node {
    pub(crate) fn open_client(&mut self, now: Now, link: LinkId, addresses: Addresses) {
        // Link ids are used again. A late answer must not reach another connection with the same id.
        let first = Ticket(self.admin.stats.connections << 32);
        let mut connection = Connection::numbered(self.admin.stats.connections + 1, first);
        connection.set_login(self.clients.accounts.users.before_login());
        connection.set_all_strong(self.strong.all_are_strong);
        let only_pages = self.setup.access.http_port == Some(addresses.to.port());
        if only_pages {
            connection.serve_only_pages();
        }
        let login = self.clients.accounts.login_facts(now, None);
        let (wrote, client_info) = (Wrote::default(), ClientInfo::new(addresses, now, login));
        let asked = Asked::default();
        let client = Client {
            connection,
            fresh: !only_pages,
            proof: None,
            waits: false,
            wrote,
            client_info,
            asked,
        };
        self.clients.table.insert(link, client);
        self.admin.stats.connections += 1;
        if only_pages {
            self.expect_http(link);
        }
        // Only its first bytes tell a peer from a client, so there is a reserve for peers.
        let links_max = self.admin.observer.settings.clients_max + self.members.links_reserved();
        if self.stopping.draining.is_some()
            || self.client_count() + self.links.table.len() > links_max
        {
            return self.turn_away(link);
        }
        self.expect_login(now, link);
    }

    /// Whether this link may not speak as a member.
    fn refuses_member(&self, link: LinkId) -> bool {
        let proved =
            matches!(self.clients.table.get(link), Some(Client { proof: Some(Proof::Member), .. }));
        self.setup.access.members_prove && !proved && !planted(Mutant::UnprovedAccepted)
    }

    /// The first bytes of a link tell whether it is from a client or a peer.
    pub(crate) fn identify(&mut self, now: Now, link: LinkId, bytes: &[u8]) {
        if let Some((&PEER_BYTE, rest)) = bytes.split_first() {
            if self.refuses_member(link) {
                reached(Hook::MemberRefused);
                // The driver warns, who knows where it comes from.
                tracing::debug!("node connection refused: it has not proved to be a member's");
                return self.close_client(link);
            }
            if self.capacity.disk.is_cut_off || self.peers.standing.is_copy() {
                return self.close_client(link);
            }
            if self.links.accepted.len() >= self.members.links_reserved() {
                tracing::warn!("node connection refused: too many are open");
                return self.close_client(link);
            }
            self.clients.table.remove(link);
            return self.accept_peer(now, link, rest);
        }
        let Some(Client { fresh, client_info, .. }) = self.clients.table.get_mut(link) else {
            return;
        };
        *fresh = false;
        let from = client_info.addresses.from.ip();
        let reserved =
            if accounts::is_local(from) { 0 } else { self.setup.limits.clients_reserved() };
        if self.client_count() + reserved > self.admin.observer.settings.clients_max {
            return self.turn_away(link);
        }
        self.run_client(now, link, Input::Bytes(bytes));
    }
}
