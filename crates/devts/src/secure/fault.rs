//! Why two nodes have no link: the reasons that their keys or certificates give, with the texts for both ends.

use crate::date::format_utc;
use std::time::Duration;

/// What this node proves to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "all links are plaintext"))]
pub(crate) enum Proof {
    /// That it has the cluster's key.
    Key,
    /// That it has a certificate, which is valid until this wall time.
    Certificate(Duration),
}

/// Why a connection was refused before the devts handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "in plaintext only a TLS connection is foreign"))]
pub(crate) enum Fault {
    /// The peer proved another key, or has a certificate of another authority.
    Stranger,
    /// The peer takes this node for a stranger.
    StrangerThere,
    /// One end has a key, and the other one certificates.
    OtherProof,
    /// The peer's certificate is not valid, for this reason.
    Invalid(String),
    /// The peer refuses this node's certificate as expired or not valid yet.
    ExpiredThere,
    /// The peer refuses this node's certificate for another reason.
    InvalidThere(String),
    /// The peer is a node without security, and refuses this one.
    NotSecured,
    /// The peer dialled in plaintext.
    Plaintext,
    /// The peer dialled with TLS, and this node has no security.
    Tls,
    /// The peer broke the protocol.
    Broken(String),
}

impl Fault {
    /// Whether the peer is a node that cannot belong to this node's cluster as both are now.
    pub(crate) fn is_distrust(&self) -> bool {
        !matches!(self, Fault::Plaintext | Fault::Tls | Fault::Broken(_))
    }

    /// The text for logs and errors, after the peer's address. `now` is the wall time.
    pub(crate) fn why(&self, proof: Proof, now: Duration) -> String {
        let needed = match proof {
            Proof::Key => "a cluster key",
            Proof::Certificate(_) => "a certificate",
        };
        let why = match (self, proof) {
            (Fault::Stranger, Proof::Key) => "it has another cluster key",
            (Fault::Stranger, _) => "its certificate is of an authority (CA) that this node does not know",
            (Fault::StrangerThere, Proof::Key) => "it refuses this node's cluster key",
            (Fault::StrangerThere, _) => "it does not know the authority (CA) of this node's certificate",
            (Fault::OtherProof, Proof::Key) => "it needs certificates, and this node has a cluster key",
            (Fault::OtherProof, _) => "it needs a cluster key, and this node has a certificate",
            (Fault::Tls, _) => {
                "it dialled with TLS, and this node has no cluster key: is `.security(..)` missing here?"
            }
            (Fault::Invalid(why), _) => return format!("its certificate {why}"),
            (Fault::ExpiredThere, Proof::Certificate(until)) => {
                return format!(
                    "it refuses this node's certificate as expired or not valid yet. The certificate ends at {}, and this \
                     node's clock shows {}",
                    format_utc(until),
                    format_utc(now)
                );
            }
            (Fault::ExpiredThere, Proof::Key) => "it refuses this node as expired",
            (Fault::InvalidThere(why), _) => {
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
