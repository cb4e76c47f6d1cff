//! The user-defined rule that decides which nodes may connect.

use crate::members::member::Member;
use crate::node_core::turn;
use crate::sync::lock;
use devts_proto::NodeId;
use devts_proto::claim::Claim;
use devts_proto::id::{bound_ids, covers};
use std::fmt;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};

/// A node that wants to connect, as passed to the rule of [`Builder::admit`](crate::Builder::admit).
///
/// Its names are authenticated, and so is its id if the certificate is bound to one. Its kind, address and
/// info are self-reported.
///
/// A node whose id is derived from that of its certificate is presented to the rule under both ids, and is
/// admitted only if the rule accepts both.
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
    /// A leading wildcard, as in `*.db.example`, matches exactly one label. DNS names and the URIs that bind
    /// a certificate to a node id are compared case-insensitively, and other URIs case-sensitively.
    pub fn has_name(&self, name: &str) -> bool {
        if let [Some(id)] = bound_ids(&[name.to_owned()])[..] {
            return bound_ids(&self.names).contains(&Some(id));
        }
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

type Rule = dyn Fn(&Peer) -> Result<(), String> + Send;

/// The admission rule of a node.
///
/// The nodes of a process share one rule, which need not be `Sync`.
#[derive(Clone)]
pub(crate) struct Admission(Arc<Mutex<Box<Rule>>>);

impl fmt::Debug for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Admission")
    }
}

impl Admission {
    pub(crate) fn new(evaluate: impl Fn(&Peer) -> Result<(), String> + Send + 'static) -> Admission {
        Admission(Arc::new(Mutex::new(Box::new(evaluate))))
    }

    /// Applies the rule, and returns the reason if the peer is refused.
    ///
    /// The holder of a certificate chooses among its derived ids freely, so a rule that refuses the
    /// certificate's own id must refuse them all.
    pub(crate) fn evaluate(&self, claim: &Claim, names: &[String]) -> Result<(), String> {
        let mut ids = derived_from(claim.life.node, names);
        ids.push(claim.life.node);
        ids.into_iter().try_for_each(|id| {
            let mut member = Member::new(claim, &Arc::default());
            member.id = id;
            self.apply(&Peer { member, names: names.to_vec() })
        })
    }

    /// A panic in the rule counts as a refusal.
    fn apply(&self, peer: &Peer) -> Result<(), String> {
        catch_unwind(AssertUnwindSafe(|| lock(&self.0)(peer))).unwrap_or_else(|panic| {
            log::error!(target: "devts", "the admission rule (`Builder::admit`) panicked: {}", turn::text(&*panic));
            Err("its admission rule failed".into())
        })
    }
}

/// Returns the ids in a certificate that `node` is derived from. There are none if the certificate lists
/// `node` itself.
fn derived_from(node: NodeId, names: &[String]) -> Vec<NodeId> {
    let bound = bound_ids(names);
    if bound.contains(&Some(node)) {
        return Vec::new();
    }
    bound.into_iter().flatten().filter(|bound| covers(*bound, node)).collect()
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
        assert!(rule.evaluate(&claim(), &[]).unwrap_err().contains("failed"));
        assert_eq!(rule.evaluate(&Claim { kind: "other".into(), ..claim() }, &[]), Ok(()));
    }
}
