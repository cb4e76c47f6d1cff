//! Rejects peers that do not have the cluster key or a valid certificate, and applies key and certificate
//! rotation.

use super::link::LinkStream;
use super::{Links, warn_of_peer};
use crate::node_core::Core;
use crate::node_core::join_error::JoinError;
use crate::node_core::seed_fault::SeedFault;
use crate::secure::{self, Fault, OwnCredential, Secure};
use devts_proto::engine::Engine;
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

impl Links {
    /// Returns whether the engine may get the plaintext of a link. Before the first plaintext, this passes
    /// the names in the peer's certificate to the engine, or refuses the peer.
    pub(super) fn check_credentials(
        &mut self,
        core: &Core,
        engine: &mut Engine,
        now: Instant,
        id: LinkId,
    ) -> bool {
        let Some(link) = self.streams.get_mut(&id) else { return false };
        if let Some(names) = link.take_names() {
            // The trusted authorities may have changed since the certificate was verified, earlier in the
            // handshake.
            if self.secure.as_ref().is_some_and(|secure| link.is_outdated(secure)) {
                self.refuse_untrusted(core, engine, now, id, &Fault::Stranger);
                return false;
            }
            engine.handle_certificate(id, names);
        }
        true
    }

    /// Rejects an untrusted peer: sends it the reason, logs a warning and notifies the engine.
    pub(super) fn refuse_untrusted(
        &mut self,
        core: &Core,
        engine: &mut Engine,
        now: Instant,
        id: LinkId,
        fault: &Fault,
    ) {
        let Some(link) = self.streams.remove(&id) else { return };
        core.counted().untrusted += 1;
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
            super::close::close(core, stream, answer);
        }
        let direction = if accepted { "from" } else { "to" };
        let why = fault.why(proof, core.runtime.wall());
        let text = format!("refused a connection {direction} {peer}: {why}");
        warn_of_peer(core, &format!("{direction} {}: {why}", peer.ip()), &text);
        self.note_seed(core, id, SeedFault::Ended(why.clone()));
        if fault.is_distrust() && !accepted {
            engine.handle_other_cluster(now, id, &format!("seed address {peer}: {why}"));
            self.untrusted.seed = Some(JoinError::Untrusted { address: peer, why });
        } else {
            engine.handle_link_down(now, id);
        }
    }

    /// Takes the error for `join` if a seed node was untrusted.
    pub(in crate::driver) fn untrusted_seed(&mut self) -> Option<JoinError> {
        self.untrusted.seed.take()
    }

    /// Reloads changed keys or certificates, and closes the links that relied on a removed key or authority.
    /// The engine redials them.
    pub(in crate::driver) fn reload_credentials(&mut self, core: &Core, engine: &mut Engine, now: Instant) {
        let Some(secure) = &mut self.secure else { return };
        let has_changed = secure.refresh().unwrap_or_else(|why| {
            secure::warn_of_unusable(core, &why);
            false
        });
        if !has_changed {
            return self.warn_of_expiry(core, now);
        }
        self.untrusted.expiry_check = None;
        let outdated = |link: &LinkStream| link.is_outdated(secure);
        let outdated: Vec<LinkId> =
            self.streams.iter().filter(|(_, link)| outdated(link)).map(|(id, _)| *id).collect();
        let what = match secure.proof() {
            OwnCredential::Key => "cluster keys",
            OwnCredential::Certificate(_) => "certificates",
        };
        core.log_line(
            Level::Info,
            "devts::transport",
            format_args!("loaded new {what}; reconnecting {} links", outdated.len()),
        );
        outdated.into_iter().for_each(|id| self.drop_link(core, engine, now, id));
        self.warn_of_expiry(core, now);
    }

    /// Warns if this node's certificate has expired or is about to. The warning is logged at startup, after a
    /// rotation, and then daily.
    fn warn_of_expiry(&mut self, core: &Core, now: Instant) {
        let Some(secure) = &self.secure else { return };
        if self.untrusted.expiry_check.is_some_and(|at| now < at) {
            return;
        }
        let warning = secure.expiry(core.runtime.wall());
        let interval = if warning.is_some() { EXPIRY_WARN_INTERVAL } else { EXPIRY_CHECK };
        self.untrusted.expiry_check = Some(now + interval);
        if let Some(warning) = warning {
            core.log_line(Level::Warn, "devts::transport", &warning);
        }
    }
}
