//! The TLS of one node: its configurations, made from its files.

use std::sync::Arc;

use rustls::{
    ClientConfig, ServerConfig,
    client::Resumption,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, UnixTime},
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};

use super::{
    authority::Role,
    cause,
    error::{Problem, TlsError},
    files,
    identity::{Identity, Signer, roots},
    options::{AskClients, TlsFiles, TlsOptions},
    secret::Secret,
    verifier::{NodeVerifier, names_of},
};
use crate::members::Members;

/// The protocol of links between nodes, as their first message names it (ALPN).
pub(super) const PEER_PROTOCOL: &[u8] = b"quorate-peer";

/// The cryptography that all links use.
#[must_use]
#[expect(deprecated, reason = "the other library needs a C compiler and CMake to build")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Who a node is, and whom it believes.
pub struct Tls {
    identity: Identity,
    /// For clients; each gets a copy with the certificate for the name that it uses.
    clients: ServerConfig,
    /// For nodes that connect to this one.
    nodes: Arc<ServerConfig>,
    pub(super) dials: Arc<ClientConfig>,
    pub(super) node_verifier: Arc<NodeVerifier>,
    client_verifier: Arc<dyn ClientCertVerifier>,
    refuses_plain: bool,
    pub(super) has_secret: bool,
    /// When the first of the operator's certificates for this node expires, in Unix seconds.
    pub end_s: Option<u64>,
}

impl Tls {
    /// Reads the files of a node.
    ///
    /// # Errors
    /// If they can't be used, or others would refuse what they say.
    pub fn read(options: &TlsOptions, members: &Members) -> Result<Self, TlsError> {
        let provider = provider();
        let (identity, node_verifier, client_roots) = match &options.files {
            TlsFiles::Secret(path) => {
                let secrets = Secret::read(path)?;
                let signer = Signer::new(&secrets, members, &provider)?;
                let nodes = roots(&secrets, Role::Nodes)?;
                let verifier = NodeVerifier::of_cluster(provider.clone(), nodes);
                (Identity::Cluster(Box::new(signer)), verifier, roots(&secrets, Role::Clients)?)
            }
            TlsFiles::Own { certificate, key, authorities } => {
                let chain = files::certificates(certificate)?;
                let key = files::key(key)?;
                let certified = CertifiedKey::from_der(chain, key, &provider)
                    .map_err(|error| Problem::Mismatch(error).of(certificate))?;
                let roots = files::authorities(authorities)?;
                let verifier = NodeVerifier::of_members(provider.clone(), roots.clone(), members);
                match check_own(&certified, &verifier, members) {
                    Ok(()) => {}
                    Err(cause) if members.len() > 1 => {
                        return Err(Problem::Unfit(cause).of(certificate));
                    }
                    // They may know another name of it, or another authority.
                    Err(cause) => tracing::warn!("clients may refuse this node: {cause}"),
                }
                (Identity::Own(Arc::new(certified)), verifier, roots)
            }
        };
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(client_roots), provider.clone());
        let verifier = match options.ask_clients {
            AskClients::No => WebPkiClientVerifier::no_client_auth(),
            AskClients::Optional => {
                verifier.allow_unauthenticated().build().map_err(Problem::Verifier)?
            }
            AskClients::Required => verifier.build().map_err(Problem::Verifier)?,
        };
        let node_verifier = Arc::new(node_verifier);
        let usual = identity.usual();
        Ok(Self {
            clients: clients_config(&provider, verifier.clone(), usual)?,
            client_verifier: verifier,
            nodes: Arc::new(nodes_config(&provider, node_verifier.clone(), usual)?),
            dials: Arc::new(dials_config(&provider, node_verifier.clone(), usual)?),
            node_verifier,
            end_s: identity.end_s(),
            identity,
            refuses_plain: options.refuses_plain(),
            has_secret: matches!(options.files, TlsFiles::Secret(_)),
        })
    }

    /// From now on these are the nodes that may connect.
    pub fn set_members(&self, members: &Members) {
        self.node_verifier.set_members(members);
    }

    /// Whether clients that speak plain text are refused.
    #[must_use]
    pub const fn refuses_plain(&self) -> bool {
        self.refuses_plain
    }

    /// Whether a client that has shown this chain, if any, would still be let in.
    pub(super) fn knows_client(&self, chain: &[CertificateDer<'_>]) -> bool {
        chain.split_first().is_none_or(|(own, intermediates)| {
            self.client_verifier.verify_client_cert(own, intermediates, UnixTime::now()).is_ok()
        })
    }

    /// For a node that connects to this one.
    pub(super) fn for_node(&self) -> Arc<ServerConfig> {
        self.nodes.clone()
    }

    /// For a client that has reached this node by `name`.
    pub(super) fn for_client(&mut self, name: &str) -> Arc<ServerConfig> {
        let mut config = self.clients.clone();
        // Another certificate is better than none: not all clients look at the name.
        if let Ok(certified) = self.identity.named(name) {
            config.cert_resolver = Arc::new(SingleCertAndKey::from(certified));
        }
        Arc::new(config)
    }
}

/// Whether other nodes would believe this one. If not, the cause.
fn check_own(own: &CertifiedKey, verifier: &NodeVerifier, members: &Members) -> Result<(), String> {
    let (certificate, intermediates) = own.cert.split_first().ok_or("it is empty")?;
    let names = names_of(members.address(members.me()));
    let checked = verifier.check(certificate, intermediates, &names, UnixTime::now());
    checked.map_err(|error| cause::of_certificate(&error, false))
}

fn clients_config(
    provider: &Arc<CryptoProvider>,
    verifier: Arc<dyn ClientCertVerifier>,
    own: &Arc<CertifiedKey>,
) -> Result<ServerConfig, Problem> {
    let builder = ServerConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(&[&TLS13, &TLS12]).map_err(Problem::Tls)?;
    let resolver = Arc::new(SingleCertAndKey::from(own.clone()));
    let mut config = builder.with_client_cert_verifier(verifier).with_cert_resolver(resolver);
    // One is enough for a client that connects again.
    config.send_tls13_tickets = 1;
    Ok(config)
}

/// Links between nodes last, so there is nothing to gain from resuming sessions. And a secret that was removed
/// must not live on in them.
fn nodes_config(
    provider: &Arc<CryptoProvider>,
    verifier: Arc<NodeVerifier>,
    own: &Arc<CertifiedKey>,
) -> Result<ServerConfig, Problem> {
    let builder = ServerConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(&[&TLS13]).map_err(Problem::Tls)?;
    let resolver = Arc::new(SingleCertAndKey::from(own.clone()));
    let mut config = builder.with_client_cert_verifier(verifier).with_cert_resolver(resolver);
    config.alpn_protocols = vec![PEER_PROTOCOL.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn dials_config(
    provider: &Arc<CryptoProvider>,
    verifier: Arc<NodeVerifier>,
    own: &Arc<CertifiedKey>,
) -> Result<ClientConfig, Problem> {
    let builder = ClientConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(&[&TLS13]).map_err(Problem::Tls)?;
    let resolver = Arc::new(SingleCertAndKey::from(own.clone()));
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    let mut config = builder.with_client_cert_resolver(resolver);
    config.alpn_protocols = vec![PEER_PROTOCOL.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}
