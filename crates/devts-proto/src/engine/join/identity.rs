//! Admission control: checks a peer's node id against its certificate, and applies the user's admission rule.

use super::Join;
use super::handshake::refuse_with_text;
use super::other_cluster::is_of_other_cluster;
use crate::claim::Claim;
use crate::engine::env::Env;
use crate::engine::env::link::Link;
use crate::engine::{Output, Refusal, Stage};
use crate::id::{LinkId, bound_ids, covers};
use crate::wire::Hello;
use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

/// Checks a peer's membership claim and certificate names, and returns the reason if the peer is refused.
type AdmissionRule = dyn Fn(&Claim, &[String]) -> Result<(), String> + Send;

/// The user's admission rule.
pub(crate) struct AdmissionHook(pub(crate) Box<AdmissionRule>);

impl fmt::Debug for AdmissionHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Admission")
    }
}

impl Join {
    /// Applies the admission rule, and returns `true` if it refused the peer.
    ///
    /// Tunnels are exempt. The remote end was admitted by its direct neighbours, which can see its
    /// certificate.
    pub(crate) fn refuse_by_admission_rule(&mut self, env: &mut Env, id: LinkId, claim: &Claim) -> bool {
        let Some(link) = env.links.get(&id).filter(|link| !link.relayed) else { return false };
        let verdict = self.rule.as_ref().map_or(Ok(()), |rule| (rule.0)(claim, &link.certificate_names));
        let Err(text) = verdict else { return false };
        if let Some(peer) = env.peers.get_mut(&claim.life.node) {
            peer.suspend_direct_dials(env.now, env.config.redial.1);
        }
        self.refuse_peer(env, id, Refusal::NotAdmitted, text);
        true
    }

    /// Refuses a peer whose certificate is bound to other node ids than the one in its `Hello`. Returns
    /// `true` if it did.
    pub(crate) fn refuse_if_id_mismatch(&mut self, env: &mut Env, id: LinkId, hello: &Hello) -> bool {
        let bound = env.links.get(&id).map(|link| bound_ids(&link.certificate_names)).unwrap_or_default();
        let node = hello.life.node;
        let is_covered = bound.iter().flatten().any(|bound| covers(*bound, node));
        if bound.is_empty() || is_covered || is_of_other_cluster(env, id, hello) {
            return false;
        }
        let bound = bound.iter().map(|id| id.map_or("without a valid id".into(), |id| id.to_string()));
        let bound = bound.collect::<Vec<_>>().join(", ");
        let text = format!("the certificate is for node {bound}, and the node's id is {node}");
        self.refuse_peer(env, id, Refusal::IdMismatch, text);
        true
    }

    /// Refuses a peer because of its identity. If this node dialled it as a seed, that seed is unusable for
    /// joining.
    pub(crate) fn refuse_peer(&mut self, env: &mut Env, id: LinkId, refusal: Refusal, text: String) {
        self.mark_seed_unusable(env, id, Output::SeedRefused { refusal, text: text.clone() });
        refuse_with_text(env, id, refusal, text);
    }

    /// Handles a peer's refusal to admit this node. The other members are expected to refuse this node too,
    /// and to remove it from their views.
    pub(crate) fn on_not_admitted(&mut self, env: &mut Env, id: LinkId, refusal: Refusal, text: String) {
        if !env.is_joining() {
            let life = env.links.get(&id).and_then(Link::active_peer);
            let peer = life.and_then(|life| env.peers.get_mut(&life.node));
            if let Some(peer) = peer.filter(|peer| peer.link == Some(id)) {
                peer.has_refused_us = true;
                peer.suspend_direct_dials(env.now, env.config.redial.1);
            }
            self.report_refusal(env, refusal, text);
        } else if env.links.get(&id).is_some_and(|link| link.dialled) {
            // A cluster exists, so this node must not found a second one.
            env.stage = Stage::Joining { must_join: true };
            env.out.push_back(Output::Refused { refusal, text });
        }
    }
}
