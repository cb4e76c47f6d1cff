//! Derives an Ed25519 key pair from the cluster key, and verifies the public keys of peers.
//!
//! rustls does not support external pre-shared keys, so nodes authenticate with raw public keys instead.
//! Deriving certificates would add no security, since every node would hold the CA's private key, but it
//! would introduce expiry and a dependency on clocks.

use super::keys::Key;
use super::verify::{Credentials, Trust};
use crate::sync::lock;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::{AlwaysResolvesClientRawPublicKeys, ResolvesClientCert};
use rustls::crypto::aws_lc_rs::{cipher_suite, default_provider, sign::any_eddsa_type};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use std::sync::{Arc, Mutex};

/// The PKCS #8 header that precedes the 32 bytes of an Ed25519 private key.
const PKCS8: [u8; 16] = [0x30, 0x2E, 2, 1, 0, 0x30, 5, 6, 3, 0x2B, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// An Ed25519 key pair. All nodes derive the same pair from the same cluster key.
pub(super) struct Pair(Arc<CertifiedKey>);

impl Pair {
    pub(super) fn new(key: &Key) -> Pair {
        let suite = cipher_suite::TLS13_AES_128_GCM_SHA256.tls13().expect("this is a TLS 1.3 suite");
        let hkdf = suite.hkdf_provider.extract_from_secret(Some(b"devts/1"), &key.0);
        let secret = hkdf.expand_block(&[b"link identity"]);
        let pkcs8 = PrivatePkcs8KeyDer::from([&PKCS8, secret.as_ref()].concat());
        let pair = any_eddsa_type(&pkcs8).expect("any 32 bytes are a valid Ed25519 key");
        let public = pair.public_key().expect("an Ed25519 key has a public key").to_vec();
        Pair(Arc::new(CertifiedKey::new(vec![public.into()], pair)))
    }

    fn public(&self) -> CertificateDer<'static> {
        self.0.cert[0].clone()
    }

    pub(super) fn for_client(&self) -> Arc<dyn ResolvesClientCert> {
        Arc::new(AlwaysResolvesClientRawPublicKeys::new(self.0.clone()))
    }

    pub(super) fn for_server(&self) -> Arc<dyn ResolvesServerCert> {
        Arc::new(AlwaysResolvesServerRawPublicKeys::new(self.0.clone()))
    }
}

/// The public keys that peers may authenticate with. Replacing them also affects handshakes in progress.
#[derive(Debug)]
pub(super) struct TrustedKeys {
    keys: Mutex<Vec<CertificateDer<'static>>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl TrustedKeys {
    pub(super) fn new(pairs: &[Pair]) -> TrustedKeys {
        let keys = Mutex::new(pairs.iter().map(Pair::public).collect());
        TrustedKeys { keys, algorithms: default_provider().signature_verification_algorithms }
    }

    pub(super) fn replace(&self, pairs: &[Pair]) {
        *lock(&self.keys) = pairs.iter().map(Pair::public).collect();
    }

    fn check_key(&self, key: &CertificateDer<'_>) -> Result<(), Error> {
        let is_known = lock(&self.keys).iter().any(|known| known == key);
        if is_known { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) }
    }
}

impl Trust for TrustedKeys {
    fn is_raw(&self) -> bool {
        true
    }

    fn check(&self, peer: &Credentials<'_>, _: UnixTime) -> Result<(), Error> {
        self.check_key(peer.leaf)
    }

    fn check_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_key(leaf)?; // the key may have been removed during the handshake
        let key = SubjectPublicKeyInfoDer::from(leaf.as_ref());
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }
}
