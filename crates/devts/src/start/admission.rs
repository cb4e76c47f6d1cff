//! The user-defined rule that decides which nodes may connect.

use crate::members::member::Member;
use crate::node_core::turn;
use crate::sync::lock;
use devts_proto::claim::Claim;
use std::fmt;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};

/// A node that wants to connect, as passed to the rule of [`Builder::admit`](crate::Builder::admit).
///
/// Its names are authenticated, and so is its id if the certificate is bound to one: the id is then either
/// that one or derived from it. To recognise a machine, use [`Peer::has_name`]. Its kind, address and info
/// are self-reported.
#[derive(Clone, Debug)]
pub struct Peer {
    member: Member,
    names: Vec<String>,
}

impl Peer {
    /// Returns the DNS names and URIs in the node's certificate. Empty unless links are secured with
    /// `Certificates`.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns whether the certificate contains `name`.
    ///
    /// A leading wildcard, as in `*.db.example`, matches exactly one label. DNS names are compared
    /// case-insensitively, and URIs case-sensitively.
    pub fn has_name(&self, name: &str) -> bool {
        let matches = |presented: &String| match name.strip_prefix("*.") {
            Some(domain) => presented.split_once('.').is_some_and(|(label, rest)| {
                !label.is_empty() && !label.contains(':') && rest.eq_ignore_ascii_case(domain)
            }),
            None if presented.contains(':') => presented == name, // a URI
            None => presented.eq_ignore_ascii_case(name),
        };
        self.names.iter().any(matches)
    }
}

impl Deref for Peer {
    type Target = Member;

    fn deref(&self) -> &Member {
        &self.member
    }
}

type Judge = dyn Fn(&Peer) -> Result<(), String> + Send;

/// The admission rule of a node.
///
/// The nodes of a process share one rule, which need not be `Sync`.
#[derive(Clone)]
pub(crate) struct Admission(Arc<Mutex<Box<Judge>>>);

impl fmt::Debug for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Admission")
    }
}

impl Admission {
    pub(crate) fn new(judge: impl Fn(&Peer) -> Result<(), String> + Send + 'static) -> Admission {
        Admission(Arc::new(Mutex::new(Box::new(judge))))
    }

    /// Applies the rule, and returns the reason if the peer is refused. A panic in the rule counts as a
    /// refusal.
    pub(crate) fn judge(&self, claim: &Claim, names: &[String]) -> Result<(), String> {
        let peer = Peer { member: Member::new(claim, &Arc::default()), names: names.to_vec() };
        catch_unwind(AssertUnwindSafe(|| lock(&self.0)(&peer))).unwrap_or_else(|panic| {
            log::error!(target: "devts", "the admission rule (`Builder::admit`) panicked: {}", turn::text(&*panic));
            Err("its admission rule failed".into())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Admission, Member, Peer};
    use devts_proto::claim::Claim;
    use devts_proto::{Life, NodeId};
    use std::sync::Arc;

    fn claim() -> Claim {
        Claim {
            life: Life { node: NodeId::new(1).unwrap(), boot: 1 },
            incarnation: 0,
            revision: 0,
            left: false,
            ready: false,
            address: ([127, 0, 0, 1], 1).into(),
            kind: "store".into(),
            info: bytes::Bytes::new(),
        }
    }

    #[test]
    fn wildcard_matches_exactly_one_dns_label() {
        let names = ["a.db.example", "*.web.example", "urn:b.mail.example"].map(String::from).to_vec();
        let peer = Peer { member: Member::new(&claim(), &Arc::default()), names };
        for name in ["a.db.example", "A.DB.Example", "*.db.example", "*.web.example", "urn:b.mail.example"] {
            assert!(peer.has_name(name), "{name}");
        }
        for name in [
            "",
            "*",
            "*.",
            "db.example",
            "*.example",
            "b.db.example",
            "b.web.example",
            "*.mail.example",
            "urn:B.mail.example",
        ] {
            assert!(!peer.has_name(name), "{name}");
        }
    }

    #[test]
    fn panicking_admission_rule_refuses_peer() {
        let rule = Admission::new(|peer| if peer.kind == "store" { panic!("no") } else { Ok(()) });
        assert!(rule.judge(&claim(), &[]).unwrap_err().contains("failed"));
        assert_eq!(rule.judge(&Claim { kind: "other".into(), ..claim() }, &[]), Ok(()));
    }
}
