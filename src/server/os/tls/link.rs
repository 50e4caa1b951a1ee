//! The TLS state of one link. It only transforms bytes; the driver does the I/O.

use std::{
    io::{self, Read as _, Write},
    net::IpAddr,
    sync::{Arc, Weak},
};

use rustls::{
    Connection, Error, HandshakeKind,
    pki_types::UnixTime,
    server::{Accepted, AcceptedAlert, Acceptor, ClientHello},
};

use super::{
    client_certificate::ClientCertificate,
    explain::{self, LinkInfo},
    nodes::{LinkError, NodeTls},
    setup::{PEER_PROTOCOL, Tls},
    verifier::NodeVerifier,
};
use base::{members::MemberAddress, record::NodeId};
use node::Proof;

/// The first byte of a TLS connection: a handshake record. No request starts with it.
pub const TLS_BYTE: u8 = 0x16;
/// A fatal handshake_failure alert, which tells the other side that this node has no TLS.
pub const NO_TLS: [u8; 7] = [0x15, 3, 1, 0, 2, 2, 40];

/// Maximum number of plaintext bytes that are encrypted before the socket has accepted them.
const AHEAD_MAX: usize = 32 * 1024;

/// One encrypted link.
pub struct Link {
    state: State,
    /// Whether the handshake is complete and the driver has been told.
    is_open: bool,
    /// Whether the other side is a node, or is expected to be one.
    is_node: bool,
    /// Whether the last call of [`Link::receive`] completed the handshake, and so may have left plaintext undelivered.
    has_rest: bool,
    /// Number of plaintext bytes that are encrypted, but not yet reported as sent.
    ahead: usize,
    ended: bool,
    /// The verifier in effect when the handshake began. Each reload creates a new one, so this shows whether the files
    /// were reloaded since.
    begun_with: Weak<NodeVerifier>,
    certificate: Option<ClientCertificate>,
    /// The route, if this node dialed the link to another shard.
    pub(crate) route: Option<NodeId>,
}

enum State {
    /// The link is accepted, and the ClientHello has not fully arrived.
    New(Acceptor, IpAddr),
    Begun(Connection),
    Refused(AcceptedAlert),
}

impl Link {
    /// Creates the TLS state for a link that was accepted at the address `local`.
    #[must_use]
    pub fn accept(local: IpAddr) -> Self {
        Self::new(State::New(Acceptor::default(), local))
    }

    /// Creates the TLS state for a link dialed to a member.
    pub fn dial(tls: &Tls, member: &MemberAddress) -> Result<Self, LinkError> {
        let link = Self::new(State::Begun(NodeTls::of(tls).dial(member)?));
        Ok(Self { is_node: true, begun_with: Arc::downgrade(&tls.node_verifier), ..link })
    }

    const fn new(state: State) -> Self {
        Self {
            state,
            is_open: false,
            is_node: false,
            has_rest: false,
            ahead: 0,
            ended: false,
            begun_with: Weak::new(),
            certificate: None,
            route: None,
        }
    }

    /// Processes bytes from the other side, and appends the plaintext to `plain`. The call that completes the handshake
    /// appends nothing, so that the driver can first report who is connected.
    ///
    /// # Errors
    ///
    /// If the bytes are not TLS, or the other side may not connect. [`Link::send`] may still have an alert to send.
    pub fn receive(
        &mut self,
        tls: &mut Tls,
        mut bytes: &[u8],
        plain: &mut Vec<u8>,
    ) -> Result<(), LinkError> {
        let mut outcome = self.take(tls, &mut bytes, plain);
        while outcome.is_ok() && !bytes.is_empty() {
            outcome = self.take(tls, &mut bytes, plain);
        }
        self.has_rest = false;
        let side = LinkInfo { by_secret: tls.has_secret, is_node: self.is_node };
        outcome
            .and_then(|()| self.maybe_open(tls))
            .map_err(|error| LinkError(explain::link_failure(&error, side)))
    }

    /// Opens the link if its handshake has just ended.
    fn maybe_open(&mut self, tls: &Tls) -> Result<(), Error> {
        let State::Begun(connection) = &self.state else { return Ok(()) };
        if self.is_open || connection.is_handshaking() {
            return Ok(());
        }
        // rustls has checked the certificate against the files as they were when the handshake began, and not at
        // all if an earlier session was resumed.
        let is_reloaded = !self.begun_with.ptr_eq(&Arc::downgrade(&tls.node_verifier));
        if is_reloaded || connection.handshake_kind() == Some(HandshakeKind::Resumed) {
            self.check_again(tls)?;
        }
        let chain = connection.peer_certificates().filter(|_| !self.is_node);
        self.certificate =
            chain.and_then(|chain| ClientCertificate::of(chain, UnixTime::now().as_secs()));
        self.is_open = true;
        self.has_rest = true;
        Ok(())
    }

    fn check_again(&self, tls: &Tls) -> Result<(), Error> {
        let State::Begun(connection) = &self.state else { return Ok(()) };
        let chain = connection.peer_certificates().unwrap_or_default();
        if self.is_node { tls.node_verifier.check_issuer(chain) } else { tls.check_client(chain) }
    }

    fn take(&mut self, tls: &mut Tls, bytes: &mut &[u8], plain: &mut Vec<u8>) -> Result<(), Error> {
        let failed = |error: io::Error| Error::General(error.to_string());
        match &mut self.state {
            State::New(acceptor, local) => {
                acceptor.read_tls(bytes).map_err(failed)?;
                let outcome = acceptor.accept();
                let local = *local;
                match outcome {
                    Ok(Some(accepted)) => return self.begin(tls, accepted, local),
                    Ok(None) => {}
                    Err(refused) => return self.refuse(refused),
                }
            }
            State::Begun(connection) => {
                if !bytes.is_empty() && connection.read_tls(bytes).map_err(failed)? == 0 {
                    // Ignore any bytes after the end of the TLS stream.
                    *bytes = &[];
                }
                let state = connection.process_new_packets()?;
                self.ended |= state.peer_has_closed();
                if self.is_open && state.plaintext_bytes_to_read() > 0 {
                    let before = plain.len();
                    plain.resize(before + state.plaintext_bytes_to_read(), 0);
                    connection.reader().read_exact(&mut plain[before..]).map_err(failed)?;
                }
            }
            State::Refused(_) => *bytes = &[],
        }
        Ok(())
    }

    /// Chooses the configuration for a client or a node, based on its ClientHello.
    fn begin(&mut self, tls: &mut Tls, accepted: Accepted, local: IpAddr) -> Result<(), Error> {
        let hello = accepted.client_hello();
        self.is_node = is_node(&hello);
        self.begun_with = Arc::downgrade(&tls.node_verifier);
        let config = if self.is_node {
            Arc::clone(&tls.nodes)
        } else {
            let name = hello.server_name().map_or_else(|| local.to_string(), str::to_owned);
            tls.for_client(&name)
        };
        match accepted.into_connection(config) {
            Ok(connection) => {
                self.state = State::Begun(connection.into());
                Ok(())
            }
            Err(refused) => self.refuse(refused),
        }
    }

    fn refuse(&mut self, (error, alert): (Error, AcceptedAlert)) -> Result<(), Error> {
        self.state = State::Refused(alert);
        Err(error)
    }

    /// Whether the handshake is complete.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        self.is_open
    }

    /// Whether [`Link::receive`] must be called again even without new bytes.
    #[must_use]
    pub const fn has_rest(&self) -> bool {
        self.has_rest
    }

    /// Whether the other side is a node, or claims to be one.
    #[must_use]
    pub const fn is_node(&self) -> bool {
        self.is_node
    }

    /// Whether the other side has closed its direction of the TLS stream.
    #[must_use]
    pub const fn has_ended(&self) -> bool {
        self.ended
    }

    /// Who the other side of an accepted link has proved to be.
    #[must_use]
    pub fn proof(&self) -> Option<Proof> {
        if self.is_open && self.is_node {
            return Some(Proof::Member);
        }
        self.certificate.as_ref().map(|certificate| Proof::User(certificate.user.clone()))
    }

    /// Returns the client of an open link, if it has presented a certificate.
    #[must_use]
    pub const fn certificate(&self) -> Option<&ClientCertificate> {
        self.certificate.as_ref()
    }

    /// Whether the current TLS files would refuse the other side. Links must not outlive a secret that was removed. A
    /// link that is still in its handshake is checked when that completes.
    #[must_use]
    pub fn is_outdated(&self, tls: &Tls) -> bool {
        self.is_open && self.check_again(tls).is_err()
    }

    /// Encrypts `plain` and sends as much as `socket` accepts. Returns how many bytes of `plain` were completely sent.
    /// The remaining bytes must be offered next, in one call or several.
    pub fn send(&mut self, plain: &[u8], socket: &mut dyn Write) -> io::Result<usize> {
        let mut taken = 0;
        loop {
            if !self.flush(socket)? {
                return Ok(taken);
            }
            let left = self.ahead.min(plain.len() - taken);
            taken += left;
            self.ahead -= left;
            let State::Begun(connection) = &mut self.state else { return Ok(taken) };
            if taken == plain.len() || !self.is_open {
                return Ok(taken);
            }
            let next = &plain[taken..plain.len().min(taken + AHEAD_MAX)];
            self.ahead = connection.writer().write(next)?;
        }
    }

    /// Sends the data that is already encrypted. Returns false if `socket` does not accept all of it now.
    pub fn flush(&mut self, socket: &mut dyn Write) -> io::Result<bool> {
        loop {
            let outcome = match &mut self.state {
                State::New(..) => return Ok(true),
                State::Begun(connection) if !connection.wants_write() => return Ok(true),
                State::Begun(connection) => connection.write_tls(socket),
                State::Refused(alert) => match alert.write(socket) {
                    Ok(0) => return Ok(true),
                    outcome => outcome,
                },
            };
            match outcome {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the rustls connection of an open link with another node, for a new owner of its socket.
    pub(crate) fn into_node_connection(self) -> Option<Connection> {
        match self.state {
            State::Begun(connection) if self.is_open && self.is_node => Some(connection),
            State::New(..) | State::Begun(_) | State::Refused(_) => None,
        }
    }

    /// Queues a close_notify, so that the other side can tell a normal end from a truncation attack.
    pub fn end(&mut self) {
        if let State::Begun(connection) = &mut self.state {
            connection.send_close_notify();
        }
    }
}

fn is_node(hello: &ClientHello<'_>) -> bool {
    hello.alpn().is_some_and(|mut names| names.any(|name| name == PEER_PROTOCOL))
}
