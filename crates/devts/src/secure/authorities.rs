//! Verifies certificate chains against the cluster's certificate authorities (CAs).

use super::verify::{Credentials, Trust};
use crate::sync::lock;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, SignatureScheme};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

/// A set of trusted root CAs.
#[derive(Debug)]
pub(super) struct Authorities {
    anchors: Vec<TrustAnchor<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Authorities {
    /// Parses the root certificates. Fails if one of them cannot be used as a trust anchor.
    pub(super) fn new(roots: &[CertificateDer<'static>]) -> Result<Authorities, webpki::Error> {
        let anchors = roots.iter().map(|root| Ok(anchor_from_trusted_cert(root)?.to_owned()));
        let anchors = anchors.collect::<Result<_, _>>()?;
        let algorithms = default_provider().signature_verification_algorithms;
        Ok(Authorities { anchors, algorithms })
    }

    pub(super) fn verify(&self, peer: &Credentials<'_>, now: UnixTime) -> Result<(), webpki::Error> {
        self.path(peer, now).map(drop)
    }

    /// Verifies the peer's chain, and returns the intermediate certificates on the path from its leaf to a
    /// root.
    fn path<'a>(
        &self,
        peer: &Credentials<'a>,
        now: UnixTime,
    ) -> Result<Vec<&'a CertificateDer<'a>>, webpki::Error> {
        let usage = if peer.is_server { KeyUsage::server_auth() } else { KeyUsage::client_auth() };
        let leaf = EndEntityCert::try_from(peer.leaf)?;
        let all = self.algorithms.all;
        let intermediates = peer.intermediates;
        let path = leaf.verify_for_usage(all, &self.anchors, intermediates, now, usage, None, None)?;
        let used: Vec<_> = path.intermediate_certificates().map(|certificate| certificate.der()).collect();
        Ok(intermediates.iter().filter(|certificate| used.contains(certificate)).collect())
    }

    /// Verifies a chain independently of the clock, at the earliest time at which all of its certificates are
    /// valid. A chain whose validity periods do not overlap is accepted.
    pub(super) fn verify_at_any_time(&self, peer: &Credentials<'_>) -> Result<(), webpki::Error> {
        let mut at = UnixTime::since_unix_epoch(Duration::ZERO);
        for _ in 0..=peer.intermediates.len() + 1 {
            match self.verify(peer, at) {
                Err(webpki::Error::CertNotValidYet { not_before, .. }) => at = not_before,
                Err(webpki::Error::CertExpired { .. }) => return Ok(()),
                result => return result,
            }
        }
        Ok(())
    }

    /// Returns the certificate that limits the chain's lifetime, and its validity period. If the chain is
    /// currently invalid, returns the certificate that is responsible.
    ///
    /// A chain can have several paths to a root, and stays valid for as long as any of them does.
    pub(super) fn first_expiry<'a>(
        &self,
        chain: &'a [CertificateDer<'a>],
        now: Duration,
    ) -> (&'a CertificateDer<'a>, Range<Duration>) {
        let credentials = Credentials { leaf: &chain[0], intermediates: &chain[1..], is_server: true };
        let with_validity = |certificate| (certificate, self.validity(certificate));
        let mut at = now;
        let mut first = None;
        for _ in chain {
            let Ok(path) = self.path(&credentials, UnixTime::since_unix_epoch(at)) else { break };
            let ends = [credentials.leaf].into_iter().chain(path).map(with_validity);
            let end = ends
                .min_by_key(|(_, validity)| validity.end)
                .expect("the chain contains the leaf certificate");
            at = end.1.end.saturating_add(Duration::from_secs(1));
            first = Some(end);
        }
        let is_invalid = |(_, validity): &(_, Range<Duration>)| now < validity.start || validity.end < now;
        first
            .or_else(|| chain.iter().map(with_validity).find(is_invalid))
            .unwrap_or_else(|| with_validity(credentials.leaf))
    }

    /// Returns a certificate's validity period, as times since the Unix epoch.
    fn validity(&self, leaf: &CertificateDer<'_>) -> Range<Duration> {
        let credentials = Credentials { leaf, intermediates: &[], is_server: true };
        // webpki exposes the dates only in its errors, so verify at the earliest and the latest possible
        // time.
        let limit = |at| match self.verify(&credentials, UnixTime::since_unix_epoch(at)) {
            Err(webpki::Error::CertNotValidYet { not_before: limit, .. })
            | Err(webpki::Error::CertExpired { not_after: limit, .. }) => {
                Duration::from_secs(limit.as_secs())
            }
            _ => Duration::ZERO,
        };
        limit(Duration::ZERO)..limit(Duration::MAX)
    }
}

/// The CAs that a node currently trusts. Replacing them also affects handshakes in progress.
#[derive(Debug)]
pub(super) struct TrustedAuthorities(Mutex<Arc<Authorities>>);

impl TrustedAuthorities {
    pub(super) fn new(authorities: Arc<Authorities>) -> TrustedAuthorities {
        TrustedAuthorities(Mutex::new(authorities))
    }

    pub(super) fn replace(&self, new: &Arc<Authorities>) {
        *lock(&self.0) = new.clone();
    }

    fn current(&self) -> Arc<Authorities> {
        lock(&self.0).clone()
    }
}

impl Trust for TrustedAuthorities {
    fn is_raw(&self) -> bool {
        false
    }

    fn check(&self, peer: &Credentials<'_>, now: UnixTime) -> Result<(), Error> {
        self.current().verify(peer, now).map_err(|error| to_tls_error(error).into())
    }

    fn check_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, leaf, signature, &self.current().algorithms)
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        self.current().algorithms.supported_schemes()
    }
}

/// Converts a webpki error to the rustls error that determines which alert the peer receives.
fn to_tls_error(error: webpki::Error) -> CertificateError {
    match error {
        webpki::Error::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        webpki::Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        // If an unknown CA has the same name as a trusted one, verification fails only at the signature.
        webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey => {
            CertificateError::UnknownIssuer
        }
        webpki::Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}

/// Returns the common name (CN) of a certificate's subject, if it has one.
pub(super) fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    const COMMON_NAME: [u8; 5] = [6, 3, 0x55, 4, 3]; // the DER-encoded OID, followed by tag, length and text
    let certificate = EndEntityCert::try_from(certificate).ok()?;
    let subject = certificate.subject();
    let at = subject.windows(COMMON_NAME.len()).position(|bytes| bytes == COMMON_NAME)?;
    let [_, len, text @ ..] = &subject[at + COMMON_NAME.len()..] else { return None };
    Some(String::from_utf8_lossy(text.get(..usize::from(*len))?).into_owned())
}

/// Returns the DNS and URI names in a certificate. A raw public key has no names.
///
/// URIs without a scheme are ignored. They could be mistaken for DNS names, which would bypass the CA's DNS
/// name constraints.
pub(super) fn names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok(certificate) = EndEntityCert::try_from(certificate) else { return Vec::new() };
    let uris = certificate.valid_uri_names().filter(|uri| uri.contains(':'));
    certificate.valid_dns_names().chain(uris).map(str::to_string).collect()
}
