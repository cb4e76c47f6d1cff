//! Rejects peers that do not have the cluster key or a valid certificate, and applies key and certificate
//! rotation.

use super::{Driver, LinkStream};
use crate::node_core::join_error::JoinError;
use crate::node_core::seed_fault::SeedFault;
use crate::secure::{self, Fault, OwnCredential, Secure};
use devts_proto::{Instant, LinkId};
use log::Level;
use std::time::Duration;

/// How often to check this node's certificate for expiry. After a warning, the longer interval applies.
const EXPIRY_CHECK: Duration = Duration::from_secs(60);
const EXPIRY_WARN_INTERVAL: Duration = Duration::from_secs(86_400);

/// The state of the certificate and seed checks.
#[derive(Debug, Default)]
pub(super) struct Untrusted {
    /// The time of the next expiry check of this node's certificate. `None` means immediately.
    expiry_check: Option<Instant>,
    /// The join error, if a seed node turned out to be untrusted.
    seed: Option<JoinError>,
}

impl Driver {
    /// Rejects an untrusted peer: sends it the reason, logs a warning and notifies the engine.
    pub(super) fn refuse_untrusted(&mut self, now: Instant, id: LinkId, fault: &Fault) {
        let Some(link) = self.links.remove(&id) else { return };
        self.core.counted().untrusted += 1;
        let peer = link.peer;
        let accepted = link.accepted;
        let (stream, rest) = link.into_rest(&[]);
        let proof = self.secure.as_ref().map_or(OwnCredential::Key, Secure::proof);
        let answer = match fault {
            Fault::Tls => secure::ALERT.to_vec(),
            Fault::Plaintext => secure::refusal(proof),
            _ => rest,
        };
        if !answer.is_empty() {
            super::close::close(&self.core, stream, answer);
        }
        let direction = if accepted { "from" } else { "to" };
        let why = fault.why(proof, self.core.runtime.wall());
        let text = format!("refused a connection {direction} {peer}: {why}");
        self.warn_of_peer(&format!("{direction} {}: {why}", peer.ip()), &text);
        self.note_seed(id, SeedFault::Ended(why.clone()));
        if fault.is_distrust() && !accepted {
            self.engine.handle_other_cluster(now, id, &format!("seed address {peer}: {why}"));
            self.untrusted.seed = Some(JoinError::Untrusted { address: peer, why });
        } else {
            self.engine.handle_link_down(now, id);
        }
    }

    /// Logs a problem caused by a peer.
    pub(super) fn warn_of_peer(&self, kind: &str, text: &str) {
        self.core.log_problem(Level::Warn, "devts::transport", kind, text);
    }

    /// Takes the error for `join` if a seed node was untrusted.
    pub(super) fn untrusted_seed(&mut self) -> Option<JoinError> {
        self.untrusted.seed.take()
    }

    /// Reloads changed keys or certificates, and closes the links that relied on a removed key or authority.
    /// The engine redials them.
    pub(super) fn reload_credentials(&mut self, now: Instant) {
        let Some(secure) = &mut self.secure else { return };
        let has_changed = secure.refresh().unwrap_or_else(|why| {
            secure::warn_of_unusable(&self.core, &why);
            false
        });
        if !has_changed {
            return self.warn_of_expiry(now);
        }
        self.untrusted.expiry_check = None;
        let outdated = |link: &LinkStream| link.is_outdated(secure);
        let outdated: Vec<LinkId> =
            self.links.iter().filter(|(_, link)| outdated(link)).map(|(id, _)| *id).collect();
        let what = match secure.proof() {
            OwnCredential::Key => "cluster keys",
            OwnCredential::Certificate(_) => "certificates",
        };
        self.core.log_line(
            Level::Info,
            "devts::transport",
            format_args!("loaded new {what}; reconnecting {} links", outdated.len()),
        );
        outdated.into_iter().for_each(|id| self.drop_link(now, id));
        self.warn_of_expiry(now);
    }

    /// Warns if this node's certificate has expired or is about to. The warning is logged at startup, after a
    /// rotation, and then daily.
    fn warn_of_expiry(&mut self, now: Instant) {
        let Some(secure) = &self.secure else { return };
        if self.untrusted.expiry_check.is_some_and(|at| now < at) {
            return;
        }
        let warning = secure.expiry(self.core.runtime.wall());
        let interval = if warning.is_some() { EXPIRY_WARN_INTERVAL } else { EXPIRY_CHECK };
        self.untrusted.expiry_check = Some(now + interval);
        if let Some(warning) = warning {
            self.core.log_line(Level::Warn, "devts::transport", &warning);
        }
    }
}
