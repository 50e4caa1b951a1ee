//! Checks the certificates that the operator provides for a node: whether other nodes would accept them, and when they
//! expire.

use std::path::Path;

use rustls::{
    CertificateError, Error, RootCertStore, crypto::CryptoProvider, pki_types::UnixTime,
    sign::CertifiedKey,
};

use super::{
    error::{Problem, TlsError},
    explain::{self, LinkInfo},
    files::{self, Authorities},
    verifier::{NodeVerifier, names_of},
    x509::{X509, date},
};
use base::members::Members;
use node::{CertificateEnds, expiry_warning};

/// What the files of `--tls-cert`, `--tls-key` and `--tls-ca` hold.
pub(super) struct ProvidedFiles<'a> {
    pub(super) certified: CertifiedKey,
    pub(super) roots: RootCertStore,
    authorities: Authorities,
    certificate_path: &'a Path,
    authorities_path: &'a Path,
}

impl<'a> ProvidedFiles<'a> {
    pub(super) fn read(
        certificate_path: &'a Path,
        key: &Path,
        authorities_path: &'a Path,
        provider: &CryptoProvider,
    ) -> Result<Self, TlsError> {
        let (authorities, roots) = Authorities::read(authorities_path)?;
        let certified = files::certified_key(certificate_path, key, &authorities, provider)?;
        Ok(Self { certified, roots, authorities, certificate_path, authorities_path })
    }

    /// Checks the certificate as other nodes will. A node without peers only warns, because its clients may know it by
    /// another name, or trust another authority.
    pub(super) fn check(&self, verifier: &NodeVerifier, members: &Members) -> Result<(), TlsError> {
        let Some((certificate, intermediates)) = self.certified.cert.split_first() else {
            return Ok(());
        };
        let names = names_of(members.address(members.me()));
        let Err(error) = verifier.check(certificate, intermediates, &names, UnixTime::now()) else {
            return Ok(());
        };
        let cause = self
            .cause_in_chain(&error)
            .unwrap_or_else(|| explain::link_failure(&error, LinkInfo::PROVIDED_NODE));
        if members.len() > 1 {
            return Err(Problem::RefusedByPeers(cause).of(self.certificate_path));
        }
        let path = self.certificate_path.display();
        tracing::warn!("{path}: clients may refuse this node: {cause}");
        Ok(())
    }

    /// Returns an explanation if `error` is caused by an authority and not by the node's own certificate.
    fn cause_in_chain(&self, error: &Error) -> Option<String> {
        let Error::InvalidCertificate(problem) = error else { return None };
        let chain: Vec<X509> = X509::all(&self.certified.cert).collect();
        let blame = |is_it: &dyn Fn(&X509) -> bool| {
            let subject =
                chain.iter().position(is_it).filter(|at| *at > 0).map(|at| chain[at].subject())?;
            Some(format!("the intermediate {subject} {}", explain::certificate_problem(problem)))
        };
        match problem {
            CertificateError::ExpiredContext { not_after, .. } => {
                blame(&|one| one.end_s() == not_after.as_secs())
            }
            CertificateError::NotValidYetContext { not_before, .. } => {
                blame(&|one| one.begin_s() == not_before.as_secs())
            }
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                let has_issuer = |one: &&X509| chain.iter().any(|next| one.names_as_issuer(next));
                let last = chain.iter().find(|one| !has_issuer(one)).or_else(|| chain.last())?;
                let (path, issuer) = (self.authorities_path.display(), last.issuer());
                let found = if X509::all(&self.authorities.0).any(|one| last.names_as_issuer(&one))
                {
                    format!(
                        "the {issuer} in {path} has a different key, or an RSA key with fewer than 2048 bits"
                    )
                } else {
                    format!("{path} lacks {issuer}")
                };
                Some(format!("{}: {found}", explain::link_failure(error, LinkInfo::PROVIDED_NODE)))
            }
            _ => None,
        }
    }

    /// Returns the earliest expiry in the certificate file and in the authorities file. Logs a warning for each
    /// authority that expires soon.
    pub(super) fn ends(&self, now_s: u64) -> CertificateEnds {
        let (chain, authorities) = (&self.certified.cert, &self.authorities.0);
        let all: Vec<X509> = X509::all(chain).chain(X509::all(authorities)).collect();
        let is_current = |one: &X509| {
            !all.iter()
                .any(|other| other.has_same_subject_and_key(one) && other.end_s() > one.end_s())
        };
        // A self-signed certificate is in both files, and counts as the node's.
        let (mut own_s, mut authority_s) = (X509::all(chain).next().map(|own| own.end_s()), None);
        let earlier = |known: Option<u64>, one: &X509| known.into_iter().chain([one.end_s()]).min();
        let only_in_chain = chain.iter().filter(|der| !authorities.contains(der));
        for one in only_in_chain.filter_map(X509::parse).filter(is_current) {
            own_s = earlier(own_s, &one);
        }
        let others = authorities.iter().filter(|der| Some(*der) != chain.first());
        for one in others.filter_map(X509::parse).filter(is_current) {
            authority_s = earlier(authority_s, &one);
            if let Some(when) = expiry_warning(one.end_s(), now_s) {
                let (path, subject) = (self.authorities_path.display(), one.subject());
                tracing::warn!("{path}: the authority {subject} {when} ({})", date(one.end_s()));
            }
        }
        CertificateEnds { own_s, authority_s }
    }
}
