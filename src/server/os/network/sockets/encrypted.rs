//! Links that use TLS, and the detection of TLS from the first byte of an accepted link.

use std::io::Write as _;
use std::net::Shutdown;

use mio::{Token, event::Event};

use super::{LinkEvent, Read, Sockets, key, link_of};
use crate::{
    network::socket::{Layer, ReadOutcome, State},
    tls::{Link, LinkError, NO_TLS, TLS_BYTE, Tls},
};
use base::record::NodeId;
use node::{LinkId, Proof, wire::PEER_BYTE};

/// Maximum size of one read during a handshake. Data that follows the handshake in the same read must fit into a
/// buffer.
const HANDSHAKE_READ: usize = 4096;
/// Maximum number of reads per event during the handshake of a dialed link.
const READS_MAX: usize = 16;
/// The error for clients that connect without TLS when it is required. netcat and Redis clients display it.
const ONLY_TLS: &[u8] =
    b"-ERR this node speaks TLS only; connect with TLS, for example: redis-cli --tls\r\n";
/// The reason reported when a node of another shard refuses this node's `--tls-cert` certificate.
const REFUSED_BY_SHARD: &str = "it refuses this node's certificate; it needs the same --tls-ca and, until it is a \
    shard, --tls-shard-hosts with the hosts of shard 0";

impl Sockets {
    /// Reads from an accepted link for the first time.
    pub(super) fn read_first(&mut self, link: LinkId) -> Read<'_> {
        let only_tls = self.encryption.as_ref().is_some_and(|all| all.options.refuses_plain());
        match self.first_byte(link) {
            None => return self.read_plain(link),
            Some(TLS_BYTE) => return self.begin_tls(link),
            // A member's unencrypted link is passed to the node, which refuses it for lack of a proof.
            Some(PEER_BYTE) if self.encryption.is_some() => {
                let from = self.peer_ip(link);
                self.warn(format!(
                    "a node at {from} is refused: it does not encrypt; start it with the same --secret-file, or \
                     with --tls-cert"
                ));
            }
            Some(PEER_BYTE) => {}
            Some(_) if only_tls => return self.refuse(link, ONLY_TLS),
            Some(_) => {}
        }
        self.slab[key(link)].layer = Layer::Plain;
        self.read_plain(link)
    }

    fn begin_tls(&mut self, link: LinkId) -> Read<'_> {
        let ends = &self.slab[key(link)].stream;
        let (Ok(to), Ok(from)) = (ends.local_addr(), ends.peer_addr()) else {
            return self.refuse(link, &[]);
        };
        let from = from.ip().to_canonical();
        let Some(encryption) = &mut self.encryption else {
            self.warn(format!(
                "a connection from {from} is refused: it speaks TLS, and this node has none; start it with \
                 --secret-file or --tls-cert"
            ));
            return self.refuse(link, &NO_TLS);
        };
        if !encryption.handshakes.begin(self.now, link, from.is_loopback()) {
            self.warn("clients are refused: too many TLS handshakes are unfinished".to_owned());
            return self.refuse(link, &[]);
        }
        let accepted = Link::accept(to.ip().to_canonical());
        self.slab[key(link)].layer = Layer::Tls(Box::new(accepted));
        self.read_encrypted(link)
    }

    /// Reads once from a link with TLS.
    pub(super) fn read_encrypted(&mut self, link: LinkId) -> Read<'_> {
        match (self.decrypt(link), &self.encryption) {
            (Read::Bytes(_), Some(encryption)) => Read::Bytes(&encryption.plain),
            (other, _) => other,
        }
    }

    /// Reads once and decrypts. The plaintext is left in `Encryption::plain`, not in the result.
    fn decrypt(&mut self, link: LinkId) -> Read<'static> {
        let Some(encryption) = &mut self.encryption else { return Read::Nothing };
        let socket = &mut self.slab[key(link)];
        let Layer::Tls(tls) = &socket.layer else { return Read::Nothing };
        let (was_open, has_rest) = (tls.is_open(), tls.has_rest());
        if !was_open && socket.state == State::Open && !encryption.handshakes.take_step() {
            return Read::Nothing;
        }
        let size = if was_open { self.read_size } else { HANDSHAKE_READ };
        // Deliver any data that arrived with the end of the handshake before reading more.
        let outcome =
            if has_rest { ReadOutcome::Nothing } else { socket.read(&mut self.scratch[..size]) };
        let (count, ended) = match outcome {
            ReadOutcome::Bytes(count) => (count, false),
            ReadOutcome::End => (0, true),
            ReadOutcome::Nothing => (0, false),
            ReadOutcome::Failed(_) => return self.drop_link(link),
        };
        let Layer::Tls(tls) = &mut socket.layer else { return Read::Nothing };
        encryption.plain.clear();
        let bytes = &self.scratch[..count];
        if let Err(error) = tls.receive(&mut encryption.tls, bytes, &mut encryption.plain) {
            return self.fail(link, &error);
        }
        let (opens, proof) = (tls.is_open() && !was_open, tls.proof());
        if opens {
            encryption.warn_of_expiry(tls);
        }
        let ended = ended || tls.has_ended();
        if !socket.flush()
            && socket.set_write_interest(true, &self.registry, Token(key(link))).is_err()
        {
            return self.drop_link(link);
        }
        if opens {
            socket.unread = true;
            encryption.handshakes.end(link);
            let counts = |proof: &Proof| *proof == Proof::Member || !self.ignores_certificate_names;
            return Read::Encrypted(proof.filter(counts));
        }
        if !encryption.plain.is_empty() {
            socket.unread |= ended || has_rest;
            return Read::Bytes(&[]);
        }
        match (ended, was_open) {
            (true, true) => {
                socket.end();
                Read::End
            }
            (true, false) => self.drop_link(link),
            (false, _) => Read::Nothing,
        }
    }

    /// Starts the handshake of a dialed link that has just connected.
    pub(super) fn begin_handshake(
        &mut self,
        link: LinkId,
        peer: NodeId,
        event: &Event,
    ) -> LinkEvent {
        let Some(encryption) = &self.encryption else { return LinkEvent::None };
        match Link::dial(&encryption.tls, self.routes.address(peer)) {
            Ok(mut tls) => {
                tls.route = Some(peer).filter(|peer| !encryption.is_member(*peer));
                self.slab[key(link)].layer = Layer::Tls(Box::new(tls));
                self.on_handshake_event(link, peer, event)
            }
            Err(error) => {
                self.fail(link, &error);
                self.on_dial_failed(peer)
            }
        }
    }

    /// Continues the handshake of a dialed link.
    pub(super) fn on_handshake_event(
        &mut self,
        link: LinkId,
        peer: NodeId,
        event: &Event,
    ) -> LinkEvent {
        let socket = &mut self.slab[key(link)];
        socket.on_readable(event);
        socket.flush();
        for _ in 0..READS_MAX {
            if !self.slab[key(link)].unread {
                return LinkEvent::None;
            }
            match self.read_encrypted(link) {
                Read::Encrypted(_) => {
                    self.ready.push(link);
                    return self.on_dialed(link, peer);
                }
                Read::Gone | Read::End => return self.on_dial_failed(peer),
                Read::Bytes(_) | Read::Nothing => {}
            }
        }
        self.drop_link(link);
        self.on_dial_failed(peer)
    }

    /// Switches to reloaded TLS files, and fails the links that they would refuse.
    pub(crate) fn set_tls(&mut self, tls: Tls) {
        let Some(encryption) = &mut self.encryption else { return };
        encryption.set_tls(tls);
        for (key, socket) in &mut self.slab {
            let Layer::Tls(tls) = &socket.layer else { continue };
            // If the node dialed this link, it will dial again.
            if socket.state == State::Open && tls.is_outdated(&encryption.tls) {
                socket.state = State::Dead;
                self.dead.extend(link_of(Token(key)));
            }
        }
        self.share_tls();
    }

    /// Periodically checks the certificates of connected clients, because a connection can outlive its certificate.
    pub(super) fn maybe_warn_of_expiry(&mut self) {
        let Some(encryption) = &mut self.encryption else { return };
        if !encryption.take_expiry_check(self.now) {
            return;
        }
        for (_, socket) in &self.slab {
            if let Layer::Tls(tls) = &socket.layer {
                encryption.warn_of_expiry(tls);
            }
        }
    }

    /// Marks links as failed if their handshake has timed out.
    pub(super) fn fail_expired_handshakes(&mut self) {
        let Some(encryption) = &mut self.encryption else { return };
        encryption.handshakes.begin_turn();
        while let Some(link) = encryption.handshakes.pop_expired(self.now) {
            let socket = &mut self.slab[key(link)];
            if socket.state == State::Open {
                socket.state = State::Dead;
                self.dead.push(link);
            }
        }
    }

    /// Logs why a link has failed, sends any pending TLS alert to the other side, and closes the link.
    fn fail(&mut self, link: LinkId, LinkError(cause): &LinkError) -> Read<'static> {
        let socket = &self.slab[key(link)];
        let route = if let Layer::Tls(tls) = &socket.layer { tls.route } else { None };
        let line = match (&socket.state, &socket.layer, route) {
            (_, Layer::Tls(tls), Some(route)) => {
                let has_secret = self.encryption.as_ref().is_some_and(|all| all.tls.has_secret);
                // In TLS 1.3 the other side checks this node's certificate after the handshake has ended here.
                let cause = if tls.is_open() && !has_secret { REFUSED_BY_SHARD } else { cause };
                self.refusals.insert(route, cause.to_owned());
                format!("can't connect to {} in another shard: {cause}", self.routes.address(route))
            }
            (State::Dialing(peer), ..) => format!("can't connect to {peer}: {cause}"),
            (_, Layer::Tls(tls), None) if tls.is_node() => {
                format!("a node at {} is not connected: {cause}", self.peer_ip(link))
            }
            _ => format!("a client at {} is refused: {cause}", self.peer_ip(link)),
        };
        self.warn(line);
        self.slab[key(link)].flush();
        self.refuse(link, &[])
    }

    /// Sends `message` as a final message, and starts a lingering close. The node sees the link as gone.
    fn refuse(&mut self, link: LinkId, message: &[u8]) -> Read<'static> {
        let stream = &mut self.slab[key(link)].stream;
        // The first bytes written to a socket always fit into its buffer.
        if stream.write_all(message).and_then(|()| stream.shutdown(Shutdown::Write)).is_err() {
            return self.drop_link(link);
        }
        self.linger(link);
        Read::Gone
    }

    fn drop_link(&mut self, link: LinkId) -> Read<'static> {
        self.retire(link);
        Read::Gone
    }

    fn peer_ip(&self, link: LinkId) -> String {
        let from = self.slab[key(link)].stream.peer_addr();
        from.map_or_else(
            |_| "an unknown address".to_owned(),
            |from| from.ip().to_canonical().to_string(),
        )
    }

    fn warn(&mut self, line: String) {
        self.warnings.warn(self.now, line);
    }
}
