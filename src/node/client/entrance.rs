//! Carries out what [`super::admission`] decides: clients wait, are refused or are let in, and peers are told
//! about this node's users.
//!
//! While clients wait, none of their requests begins and none of their replies leaves. So a connection whose
//! login turns out to be outdated is closed before it has seen anything new.

use smallvec::SmallVec;

use crate::{
    LinkId, Node,
    client::state::Client,
    client::{
        Input, accounts,
        admission::{Data, PeerUsers, Stage, Trust},
    },
    peers::{Peer, inbound::Hangup},
    wire::Frame,
};
use base::{record::NodeId, time::Now};

pub(crate) const NO_USERS: &str = "LOADING this node does not have the users of its cluster yet, and needs a member \
    that has them; use another node, or try again soon";

impl Node {
    pub(crate) fn on_users(&mut self, from: NodeId, trust: u8, digest: u128) -> Result<(), Hangup> {
        let trust = Trust::of(trust).ok_or(Hangup::Unexpected)?;
        self.peers.get_mut(from).ok_or(Hangup::Unexpected)?.users.heard = Some((trust, digest));
        Ok(())
    }

    /// At the end of a turn, after changed users were read.
    pub(crate) fn run_admission(&mut self, now: Now) {
        let before = self.clients.accounts.admission.stage();
        let peers: SmallVec<[_; 8]> = self.peers.iter().map(|peer| self.users_of(peer)).collect();
        let data = self.own_data();
        self.clients.accounts.admission.look(now.mono, data, &peers);
        self.peers.refuses_writes = self.clients.accounts.admission.refuses_writes();
        if self.clients.accounts.admission.stage() != before {
            self.on_stage_changed(now, before);
        }
        self.maybe_reset_default_user(now);
        self.maybe_check_password_file();
        self.tell_users();
    }

    /// Whether an input of a client is to be given to its connection.
    #[inline]
    pub(super) fn lets_in(&mut self, link: LinkId, input: Input<'_>) -> bool {
        let holds = self.clients.accounts.admission.holds();
        let Some(Client { connection, client_info, proof, fresh, .. }) =
            self.clients.table.get_mut(link)
        else {
            return false;
        };
        if (client_info.is_let_in && !holds) || *fresh || connection.serves_only_pages() {
            return true;
        }
        if holds {
            connection.defer();
            return !matches!(input, Input::Resume);
        }
        client_info.is_let_in = true;
        let (from, proof) = (client_info.addresses.from.ip(), proof.clone());
        let is_refused = self.is_unprotected(from, proof.as_ref());
        if is_refused {
            self.reject(link, accounts::NOT_PROTECTED);
        }
        !is_refused
    }

    fn own_data(&self) -> Data {
        let formation = &self.voting.formation;
        if self.votes() || (formation.has_formed() && !formation.is_lost()) {
            Data::Whole
        } else if formation.is_lost() || self.clients.accounts.is_damaged || !self.map().is_first()
        {
            Data::Lost
        } else {
            Data::New
        }
    }

    fn users_of(&self, peer: &Peer) -> PeerUsers {
        // Older releases tell nothing, and users that change all the time may never be the same.
        let has_shown_all = || {
            let is_needed = !self.clients.accounts.admission.has_users();
            is_needed && peer.has_full_pass && peer.voted && self.replica.watermarks.is_clean()
        };
        match peer.users.heard {
            _ if !peer.live && peer.logs.heard => PeerUsers::Unreachable,
            Some((trust, digest)) if digest == self.clients.accounts.digest() => {
                PeerUsers::Same(trust)
            }
            None => PeerUsers::Awaited,
            _ if has_shown_all() => PeerUsers::Same(Trust::Current),
            Some((trust, _)) => PeerUsers::Other(trust),
        }
    }

    fn on_stage_changed(&mut self, now: Now, before: Stage) {
        let stage = self.clients.accounts.admission.stage();
        if stage == Stage::Refusing {
            tracing::warn!(
                "clients are refused: this node has not got the users of its cluster from a member"
            );
        } else if before == Stage::Refusing {
            tracing::info!("this node has the users of its cluster, and serves clients");
        }
        let releases =
            matches!(before, Stage::Waiting { .. }) && !self.clients.accounts.admission.holds();
        let mut released = Vec::new();
        for (link, Client { connection, client_info, .. }) in self.clients.table.iter_mut() {
            if stage == Stage::Current {
                client_info.login.at_ms.get_or_insert(now.wall_ms);
            }
            if releases {
                released.push(link);
                self.clients.resumable.extend(connection.can_resume().then_some(link));
            }
        }
        released.into_iter().for_each(|link| self.clients.table.mark_dirty(link));
    }

    fn tell_users(&mut self) {
        let digest = self.clients.accounts.digest();
        let own = (self.clients.accounts.admission.trust(digest != 0), digest);

        let is_due = |peer: &&Peer| peer.inbound.is_some() && peer.users.said != Some(own);
        let due = self.peers.iter().filter(is_due);
        for id in due.map(|peer| peer.id).collect::<Vec<_>>() {
            let Some(peer) = self.peers.get_mut(id) else { continue };
            peer.users.said = Some(own);
            peer.say(&Frame::Users { trust: own.0 as u8, digest });
        }
    }
}
