//! Encrypts links with TLS, and authenticates peers by cluster key or certificate.
//!
//! Only the modules gated on the `tls` feature depend on rustls. Without the feature, `none` provides stubs.

#[cfg(feature = "tls")]
mod authorities;
#[cfg(feature = "tls")]
mod certificates;
mod fault;
#[cfg(feature = "tls")]
mod identity;
#[cfg(feature = "tls")]
mod keys;
#[cfg(not(feature = "tls"))]
mod none;
#[cfg(feature = "tls")]
mod settings;
#[cfg(feature = "tls")]
mod tls;
#[cfg(feature = "tls")]
mod verify;

#[cfg(feature = "tls")]
pub use certificates::{CertificateError, Certificates};
pub(crate) use fault::{Fault, OwnCredential};
#[cfg(feature = "tls")]
pub use keys::{KeyError, Keyring};
#[cfg(not(feature = "tls"))]
pub(crate) use none::{Secure, Tls};
#[cfg(feature = "tls")]
pub(crate) use settings::Secure;
#[cfg(feature = "tls")]
pub(crate) use tls::Tls;

use crate::config::NoSecurity;
#[cfg(feature = "tls")]
use crate::error::line;
use crate::node_core::Core;
use crate::text::shell::quote;
use devts_proto::NodeId;
use devts_proto::engine::Refusal;
use devts_proto::wire::{Frame, MAX_VERSION, MIN_VERSION, RequiredCredential};
use std::path::Path;
use std::sync::Arc;

/// The argument of [`Builder::security`](crate::Builder::security). Converts from a `Keyring`, from
/// `Certificates`, or from [`NoSecurity`].
#[derive(Clone, Debug)]
pub struct Protection(pub(crate) Kind);

#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Plaintext,
    #[cfg(feature = "tls")]
    Keys(Keyring),
    #[cfg(feature = "tls")]
    Certificates(Certificates),
}

impl From<NoSecurity> for Protection {
    fn from(_: NoSecurity) -> Protection {
        Protection(Kind::Plaintext)
    }
}

#[cfg(feature = "tls")]
impl From<Keyring> for Protection {
    fn from(keys: Keyring) -> Protection {
        Protection(Kind::Keys(keys))
    }
}

#[cfg(feature = "tls")]
impl From<Certificates> for Protection {
    fn from(certificates: Certificates) -> Protection {
        Protection(Kind::Certificates(certificates))
    }
}

impl Protection {
    /// Creates the node's TLS configuration, and spawns the task that reloads its files. Returns `None` for
    /// plaintext.
    #[cfg_attr(not(feature = "tls"), expect(unused_variables, reason = "nothing is reloaded without TLS"))]
    pub(crate) fn secure(self, core: &Arc<Core>) -> Option<Secure> {
        match self.0 {
            Kind::Plaintext => None,
            #[cfg(feature = "tls")]
            Kind::Keys(keys) => {
                if keys.file().is_some() {
                    let keys = keys.clone();
                    core.tasks.spawn(reload(core.clone(), move || keys.reload()));
                }
                Some(Secure::with_keys(keys))
            }
            #[cfg(feature = "tls")]
            Kind::Certificates(files) => {
                let read = files.clone();
                core.tasks.spawn(reload(core.clone(), move || read.reload()));
                Some(Secure::with_certificates(files, core.node, core.runtime.clone()))
            }
        }
    }

    /// Returns whether links are encrypted.
    pub(crate) fn encrypts(&self) -> bool {
        !matches!(self.0, Kind::Plaintext)
    }

    /// Returns the options that give the `devts` command the same files, each after a space.
    pub(crate) fn command_options(&self) -> String {
        let (option, files): (&str, Vec<&Path>) = match &self.0 {
            Kind::Plaintext => ("", Vec::new()),
            #[cfg(feature = "tls")]
            Kind::Keys(keys) => (" --key", Vec::from_iter(keys.file())),
            #[cfg(feature = "tls")]
            Kind::Certificates(files) => (" --certificates", files.paths().into()),
        };
        let absolute = |file: &Path| std::path::absolute(file).unwrap_or_else(|_| file.into());
        let paths = files.iter().map(|file| format!(" {}", quote(&absolute(file).to_string_lossy())));
        if files.is_empty() { String::new() } else { paths.fold(option.into(), |all, path| all + &path) }
    }

    /// Returns the node ids that the certificate is bound to. Empty if any id is allowed.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        match &self.0 {
            #[cfg(feature = "tls")]
            Kind::Certificates(files) => files.nodes(),
            _ => Vec::new(),
        }
    }
}

/// Logs a warning that reloaded keys or certificates are unusable.
pub(crate) fn warn_of_unusable(core: &Core, why: &str) {
    let text = format!("{why}; this node keeps using its current credentials");
    core.log_problem(log::Level::Warn, "devts::transport", why, text);
}

/// The interval at which key and certificate files are reloaded.
///
/// The first reload happens at startup, because the credentials may be stale if they were loaded for an
/// earlier, failed join.
#[cfg(feature = "tls")]
const RELOAD: std::time::Duration = std::time::Duration::from_secs(60);

#[cfg(feature = "tls")]
async fn reload<E: std::error::Error + 'static>(
    core: Arc<Core>,
    read: impl Fn() -> Result<(), E> + Clone + Send + 'static,
) {
    loop {
        let read = read.clone();
        let task_core = core.clone();
        let report = move || read().unwrap_or_else(|error| warn_of_unusable(&task_core, &line(&error)));
        core.runtime.blocking(Box::new(report)).await;
        core.driver.wake();
        core.runtime.sleep(RELOAD).await;
    }
}

/// The first bytes of every TLS connection: the handshake record type and the major version.
const TLS: [u8; 2] = [0x16, 0x03];

/// A plaintext `insufficient_security` alert, with which a node without security rejects a TLS connection.
pub(crate) const ALERT: [u8; 7] = [0x15, 0x03, 0x03, 0x00, 0x02, 0x02, 0x47];

/// Returns whether a connection that starts with these bytes uses TLS.
///
/// A plaintext devts handshake cannot be mistaken for TLS, because the same bytes would announce an oversized
/// frame.
pub(crate) fn is_tls(first: &[u8]) -> bool {
    first.len() > TLS.len() && may_be_tls(first)
}

/// Returns whether these bytes, however few, are a valid prefix of a TLS connection.
pub(crate) fn may_be_tls(first: &[u8]) -> bool {
    let minor = first.get(TLS.len()).is_none_or(|minor| (1..=4).contains(minor));
    minor && first.iter().zip(&TLS).all(|(byte, expected)| byte == expected)
}

/// Encodes the plaintext frame with which a secured node rejects a peer that connects without TLS.
pub(crate) fn refusal(proof: OwnCredential) -> Vec<u8> {
    let (required, setting) = match proof {
        OwnCredential::Key => (RequiredCredential::Key, "Keyring::from_file"),
        OwnCredential::Certificate(_) => (RequiredCredential::Certificates, "Certificates::from_files"),
    };
    let refuse = Frame::Refuse {
        reason: Refusal::NotThatNode,
        min_version: MIN_VERSION,
        max_version: MAX_VERSION,
        text: format!("{} (`.security({setting}(..)?)`)", required.phrase()),
        at: None,
    };
    let mut bytes = Vec::new();
    refuse.encode(crc32c::crc32c_append, &mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use super::{OwnCredential, is_tls, may_be_tls, refusal};
    use std::time::Duration;

    #[test]
    fn refusal_of_plaintext_starts_with_its_frozen_phrase() {
        // The text follows the length and the type of the frame, the reason, two versions and its own length.
        let text = |credential| refusal(credential).split_off(11);
        assert!(text(OwnCredential::Key).starts_with(b"a cluster that needs a key"));
        assert!(
            text(OwnCredential::Certificate(Duration::ZERO))
                .starts_with(b"a cluster that needs certificates")
        );
    }

    #[test]
    fn first_bytes_distinguish_tls_from_plaintext() {
        let tls = [0x16, 3, 1, 2, 0];
        let hello = [0x16, 3, 0, 0, 1]; // a frame of 790 bytes
        assert!(is_tls(&tls) && !is_tls(&tls[..2]) && !may_be_tls(&hello));
        assert!(
            (1..=5).all(|len| may_be_tls(&tls[..len]))
                && !may_be_tls(b"GET")
                && !may_be_tls(&[0x50, 0, 0, 0])
        );
    }
}
