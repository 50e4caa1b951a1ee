//! What a node presents to others: a certificate that names it, and the chain from there to an authority that they
//! trust.

use std::{collections::VecDeque, sync::Arc};

use rcgen::KeyPair;
use rustls::{
    Error, RootCertStore,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::{CertifiedKey, SigningKey},
};

use super::{
    authority::{Authority, Role, new_key},
    error::Problem,
    names::HostName,
    secret::Secret,
};
use base::members::{MemberAddress, Members};

/// Maximum number of cached certificates for other names that clients use. A new one replaces the oldest.
const NAMES_MAX: usize = 64;

/// The names by which every node is reached on its own machine.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The source of this node's certificates.
pub(super) enum Identity {
    /// The node uses the cluster's secret to sign a certificate for whatever name a client uses.
    Cluster(Box<Signer>),
    Provided(Arc<CertifiedKey>),
}

/// Signs the certificates of one node with the authority derived from the cluster's secret.
pub(super) struct Signer {
    authority: Authority,
    /// Certificates of `authority`, cross-signed by the authorities of the other secrets, so that anyone who knows only
    /// one of those still trusts this node.
    cross_signatures: Vec<CertificateDer<'static>>,
    pair: KeyPair,
    key: Arc<dyn SigningKey>,
    /// The names of this node that every certificate includes.
    names: Vec<String>,
    default_certificate: Arc<CertifiedKey>,
    others: VecDeque<(String, Arc<CertifiedKey>)>,
}

impl Identity {
    /// Returns the default certificate, for links between nodes and for clients that use one of the node's standard
    /// names.
    pub(super) const fn default_certificate(&self) -> &Arc<CertifiedKey> {
        match self {
            Self::Cluster(signer) => &signer.default_certificate,
            Self::Provided(key) => key,
        }
    }

    /// The certificate for a client that has reached this node by `name`.
    pub(super) fn named(&mut self, name: &str) -> Result<Arc<CertifiedKey>, Problem> {
        match self {
            Self::Cluster(signer) => signer.named(name),
            Self::Provided(key) => Ok(key.clone()),
        }
    }
}

impl Signer {
    pub(super) fn new(
        secrets: &[Secret],
        members: &Members,
        extra_names: &[HostName],
        provider: &CryptoProvider,
    ) -> Result<Self, Problem> {
        let authorities: Result<Vec<Authority>, rcgen::Error> =
            secrets.iter().map(|secret| Authority::of(secret, Role::Nodes)).collect();
        let mut authorities = authorities.map_err(Problem::Signing)?;
        let authority = authorities.remove(0);
        let cross_sign = |other: &Authority| Ok(other.cross_sign(&authority)?.der().clone());
        let cross_signatures: Result<Vec<_>, rcgen::Error> =
            authorities.iter().map(cross_sign).collect();
        let cross_signatures = cross_signatures.map_err(Problem::Signing)?;
        let pair = new_key().map_err(Problem::Signing)?;
        let der = PrivateKeyDer::Pkcs8(pair.serialize_der().into());
        let key = provider.key_provider.load_private_key(der).map_err(Problem::Tls)?;
        let mut names = LOCAL.map(str::to_owned).to_vec();
        let own = match members.address(members.me()) {
            MemberAddress::Ip(address) => address.ip().to_string(),
            MemberAddress::Name(host, _) => host.to_string(),
        };
        for name in [own.as_str()].into_iter().chain(extra_names.iter().map(HostName::as_str)) {
            if !names.iter().any(|known| known == name) {
                names.push(name.to_owned());
            }
        }
        let default_certificate = certify(&authority, &cross_signatures, &pair, &key, &names)?;
        let others = VecDeque::new();
        Ok(Self { authority, cross_signatures, pair, key, names, default_certificate, others })
    }

    fn named(&mut self, name: &str) -> Result<Arc<CertifiedKey>, Problem> {
        if self.names.iter().any(|own| own == name) {
            return Ok(self.default_certificate.clone());
        }
        if let Some((_, certified)) = self.others.iter().find(|(known, _)| known == name) {
            return Ok(certified.clone());
        }
        let names = [&[name.to_owned()], &self.names[..]].concat();
        let certified =
            certify(&self.authority, &self.cross_signatures, &self.pair, &self.key, &names)?;
        if self.others.len() >= NAMES_MAX {
            self.others.pop_front();
        }
        self.others.push_back((name.to_owned(), certified.clone()));
        Ok(certified)
    }
}

fn certify(
    authority: &Authority,
    cross_signatures: &[CertificateDer<'static>],
    pair: &KeyPair,
    key: &Arc<dyn SigningKey>,
    names: &[String],
) -> Result<Arc<CertifiedKey>, Problem> {
    let own = authority.certify_node(names, pair).map_err(Problem::Signing)?;
    let chain = [&[own.der().clone()], cross_signatures].concat();
    Ok(Arc::new(CertifiedKey::new(chain, key.clone())))
}

/// Returns a trust store with the authority for `role` of each secret.
pub(super) fn roots(secrets: &[Secret], role: Role) -> Result<RootCertStore, Problem> {
    let mut roots = RootCertStore::empty();
    for secret in secrets {
        let authority = Authority::of(secret, role).map_err(Problem::Signing)?;
        let added: Result<(), Error> = roots.add(authority.certificate().der().clone());
        added.map_err(Problem::Tls)?;
    }
    Ok(roots)
}
