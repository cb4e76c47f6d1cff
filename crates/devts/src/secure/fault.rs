//! Classifies TLS and authentication failures, and formats them for logs and errors.

use crate::text::date::format_utc;
use std::time::Duration;

/// The credential with which this node authenticates itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "all links are plaintext"))]
pub(crate) enum OwnCredential {
    /// The shared cluster key.
    Key,
    /// A certificate that expires at this wall-clock time.
    Certificate(Duration),
}

/// The reason why a connection failed before the devts handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "without TLS, only `Fault::Tls` occurs"))]
pub(crate) enum Fault {
    /// The peer has a different cluster key, or a certificate from an untrusted CA.
    Stranger,
    /// The peer does not trust this node's key or CA.
    UntrustedByPeer,
    /// One end uses a cluster key, and the other uses certificates.
    CredentialMismatch,
    /// The peer's certificate is invalid. Contains the reason.
    Invalid(String),
    /// The peer rejects this node's certificate as expired or not yet valid.
    PeerReportsExpired,
    /// The peer rejects this node's certificate for another reason.
    PeerReportsInvalid(String),
    /// The peer has no security configured, and rejects TLS.
    NotSecured,
    /// The peer connected without TLS, which this node requires.
    Plaintext,
    /// The peer connected with TLS, but this node has no security configured.
    Tls,
    /// The peer violated the TLS protocol.
    Broken(String),
}

impl Fault {
    /// Returns whether the fault shows that the peer cannot be in the same cluster with the current
    /// credentials.
    pub(crate) fn is_distrust(&self) -> bool {
        !matches!(self, Fault::Plaintext | Fault::Tls | Fault::Broken(_))
    }

    /// Describes the fault, as a clause that follows the peer's address in a message. `now` is the wall-clock
    /// time.
    pub(crate) fn why(&self, proof: OwnCredential, now: Duration) -> String {
        let needed = match proof {
            OwnCredential::Key => "a cluster key",
            OwnCredential::Certificate(_) => "a certificate",
        };
        let why = match (self, proof) {
            (Fault::Stranger, OwnCredential::Key) => "it has another cluster key",
            (Fault::Stranger, _) => "its certificate is from an authority (CA) that this node does not know",
            (Fault::UntrustedByPeer, OwnCredential::Key) => "it refuses this node's cluster key",
            (Fault::UntrustedByPeer, _) => "it does not know the authority (CA) of this node's certificate",
            (Fault::CredentialMismatch, OwnCredential::Key) => {
                "it needs certificates, and this node has a cluster key"
            }
            (Fault::CredentialMismatch, _) => "it needs a cluster key, and this node has a certificate",
            (Fault::Tls, _) => {
                "it dialled with TLS, and this node has no cluster key: is `.security(..)` missing here?"
            }
            (Fault::Invalid(why), _) => return format!("its certificate {why}"),
            (Fault::PeerReportsExpired, OwnCredential::Certificate(until)) => {
                return format!(
                    "it refuses this node's certificate as expired or not valid yet. The certificate expires at {}, and this \
                     node's clock shows {}",
                    format_utc(until),
                    format_utc(now)
                );
            }
            (Fault::PeerReportsExpired, OwnCredential::Key) => "it refuses this node as expired",
            (Fault::PeerReportsInvalid(why), _) => {
                return format!("it refuses this node's certificate ({why}); its log has the reason");
            }
            (Fault::NotSecured, _) => {
                return format!("it runs without {needed}, and this node has one");
            }
            (Fault::Plaintext, _) => return format!("it dialled without {needed}, and this node has one"),
            (Fault::Broken(why), _) => return format!("the TLS connection failed: {why}"),
        };
        why.into()
    }
}
