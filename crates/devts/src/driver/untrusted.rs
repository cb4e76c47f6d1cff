//! Connections whose peer does not have this cluster's key or a valid certificate, and changes of both.

use super::{Driver, LinkStream};
use crate::JoinError;
use crate::joining::seed_fault::SeedFault;
use crate::secure::{self, Fault, Proof, Secure};
use devts_proto::{Instant, LinkId};
use log::Level;
use std::time::Duration;

/// How often a node checks whether its own certificate expires, and after a warning.
const EXPIRY_CHECK: Duration = Duration::from_secs(60);
const EXPIRY_WARN_INTERVAL: Duration = Duration::from_secs(86_400);

/// The state of these checks.
#[derive(Debug, Default)]
pub(super) struct Untrusted {
    /// When the end of this node's certificate is checked next. `None`: now.
    expiry_check: Option<Instant>,
    /// Why this node cannot join through a seed address.
    seed: Option<JoinError>,
}

impl Driver {
    /// Refuses an untrusted peer. Sends it the reason, logs it, and reports it to the engine if this node dialled.
    pub(super) fn refuse_untrusted(&mut self, now: Instant, id: LinkId, fault: &Fault) {
        let Some(link) = self.links.remove(&id) else { return };
        self.core.counted().untrusted += 1;
        let (peer, accepted) = (link.peer, link.accepted);
        let (stream, rest) = link.into_rest(&[]);
        let proof = self.secure.as_ref().map_or(Proof::Key, Secure::proof);
        let answer = match fault {
            Fault::Tls => secure::ALERT.to_vec(),
            Fault::Plaintext => secure::refusal(proof),
            _ => rest,
        };
        if !answer.is_empty() {
            self.closing.close(&self.core, stream, answer);
        }
        let (direction, why) =
            (if accepted { "from" } else { "to" }, fault.why(proof, self.core.runtime.wall()));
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

    /// Logs a problem that a remote program has caused.
    pub(super) fn warn_of_peer(&self, kind: &str, text: &str) {
        self.core.log_problem(Level::Warn, "devts::transport", kind, text);
    }

    /// The error for `join` if a seed is not trusted.
    pub(super) fn untrusted_seed(&mut self) -> Option<JoinError> {
        self.untrusted.seed.take()
    }

    /// Loads changed keys or certificates, and closes the links that used a removed key or authority. The engine dials them
    /// again.
    pub(super) fn take_keys(&mut self, now: Instant) {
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
            Proof::Key => "cluster keys",
            Proof::Certificate(_) => "certificates",
        };
        self.core.log_line(
            Level::Info,
            "devts::transport",
            format_args!("new {what}; {} links are closed and dialled again", outdated.len()),
        );
        outdated.into_iter().for_each(|id| self.drop_link(now, id));
        self.warn_of_expiry(now);
    }

    /// Warns if this node's certificate has expired or will soon: at the start, after a change, and once a day.
    fn warn_of_expiry(&mut self, now: Instant) {
        let Some(secure) = &self.secure else { return };
        if self.untrusted.expiry_check.is_some_and(|at| now < at) {
            return;
        }
        let warning = secure.expiry(self.core.runtime.wall());
        let pause = if warning.is_some() { EXPIRY_WARN_INTERVAL } else { EXPIRY_CHECK };
        self.untrusted.expiry_check = Some(now + pause);
        if let Some(warning) = warning {
            self.core.log_line(Level::Warn, "devts::transport", &warning);
        }
    }
}
