//! Adapts peer verification to rustls' verifier traits. The client and the server verify each other in the
//! same way.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::fmt::Debug;
use std::sync::Arc;

/// The credentials that a peer presents: a raw public key, or a leaf certificate and its intermediates.
pub(super) struct Credentials<'a> {
    pub(super) leaf: &'a CertificateDer<'a>,
    pub(super) intermediates: &'a [CertificateDer<'a>],
    /// Whether the peer is the TLS server.
    pub(super) is_server: bool,
}

/// Decides which peers may connect.
pub(super) trait Trust: Debug + Send + Sync {
    /// Returns whether peers present a raw public key instead of certificates.
    fn is_raw(&self) -> bool;
    /// Verifies the peer's credentials. Possession of the private key is verified separately, by
    /// `check_signature`.
    fn check(&self, peer: &Credentials<'_>, now: UnixTime) -> Result<(), Error>;
    /// Verifies the handshake signature, which proves that the peer has the private key.
    fn check_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error>;
    /// Returns the supported signature schemes.
    fn schemes(&self) -> Vec<SignatureScheme>;
}

/// Implements both the client and the server verifier in terms of a [`Trust`].
#[derive(Debug)]
pub(super) struct Verifier(pub(super) Arc<dyn Trust>);

const ONLY_TLS13: &str = "TLS 1.2 is not offered";

/// Defines the methods that the client and server verifier traits have in common.
macro_rules! same_at_both_ends {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(Error::General(ONLY_TLS13.into()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.0.check_signature(message, leaf, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.0.schemes()
        }

        fn requires_raw_public_keys(&self) -> bool {
            self.0.is_raw()
        }
    };
}

impl ServerCertVerifier for Verifier {
    /// The server name is not verified, because nodes connect by address and addresses can change.
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let credentials = Credentials { leaf, intermediates, is_server: true };
        self.0.check(&credentials, now).map(|()| ServerCertVerified::assertion())
    }

    same_at_both_ends!();
}

impl ClientCertVerifier for Verifier {
    /// No hints are needed, because each node has only one certificate and always presents it.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let credentials = Credentials { leaf, intermediates, is_server: false };
        self.0.check(&credentials, now).map(|()| ClientCertVerified::assertion())
    }

    same_at_both_ends!();
}
