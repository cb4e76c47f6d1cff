//! The options of a [`Builder`] that decide where a node listens, and who may connect to it.

use super::admission::{Admission, Peer};
use super::builder::Builder;
use crate::api::node::Node;
use crate::secure::Protection;
use std::fmt;

/// # Addresses and security
impl<N: Node> Builder<N> {
    /// Sets the address to listen on: `host:port`, or just a port on 127.0.0.1. The default is an ephemeral
    /// port on 127.0.0.1, unless the process takes another one [from the
    /// environment](crate::Process::from_env).
    ///
    /// A [`Process`](crate::Process) without seed addresses, an address or security admits no other program.
    /// `bind(0)` opens it to all users of the host, on a free port.
    ///
    /// Binding `0.0.0.0` requires [`Builder::advertise`], and any non-loopback address requires
    /// [`Builder::security`].
    pub fn bind(mut self, address: impl fmt::Display) -> Self {
        self.options.bind = Some(address.to_string());
        self
    }

    /// Sets the address at which other nodes reach this node, if it differs from the [bound](Builder::bind)
    /// address.
    ///
    /// If a host name resolves to several addresses, one of the same family as the bound address is used. If
    /// it does not resolve yet, `join` retries until its timeout.
    ///
    /// `auto` stands for the local address from which this host reaches its seed addresses, with the bound
    /// port. `auto:PORT` sets another port. The address is determined once, when the node starts.
    ///
    /// The member that admits this node verifies the address by connecting back to it. If that fails or
    /// reaches a different node, this node logs a warning or, with [`Builder::must_join`], fails to join.
    ///
    /// The node keeps resolving the name while it runs, and advertises the new address when that changes.
    /// Bind `0.0.0.0` or `[::]` so that the node also listens there.
    ///
    /// ```no_run
    /// # #[cfg(feature = "tls")] {
    /// # use devts::{Node, Process, Result, security::Keyring};
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl Node for Quiet {}
    /// # async fn run() -> Result {
    /// // The same as `DEVTS_SEEDS`, `DEVTS_BIND`, `DEVTS_ADVERTISE` and `DEVTS_KEY_FILE`, set in code.
    /// let process = Process::new(["a:2233", "b:2233", "c:2233"]);
    /// let node = process
    ///     .join(Quiet)
    ///     .bind("0.0.0.0:2233")
    ///     .advertise("a:2233")
    ///     .security(Keyring::from_file("cluster.keys")?)
    ///     .await?;
    /// # Ok(node.stop().await?) } }
    /// ```
    pub fn advertise(mut self, address: impl fmt::Display) -> Self {
        self.options.advertise = Some(address.to_string());
        self
    }

    /// Sets how links are encrypted and authenticated. Without this option, a node can only bind loopback
    /// addresses.
    ///
    /// Pass a `Keyring` that all nodes share, per-node `Certificates`, or
    /// [`NoSecurity`](crate::security::NoSecurity) to opt out. See the [`security`](crate::security) module.
    pub fn security(mut self, protection: impl Into<Protection>) -> Self {
        self.options.security = Some(protection.into());
        self
    }

    /// Sets a rule that decides which nodes may connect.
    ///
    /// If the rule returns `Err`, the peer is refused and receives the message. Its `join` fails with
    /// [`Refusal::NotAdmitted`](crate::errors::Refusal::NotAdmitted).
    ///
    /// The rule is applied to every new direct connection in either direction, both for joining nodes and for
    /// members that reconnect. Existing connections are not affected. Give all nodes the same rule, because a
    /// node that one member admits becomes a member of the whole cluster. The rule must not block, since it
    /// holds up the node's networking.
    ///
    /// The rule also applies to guests. In the example below, the `devts` command therefore needs a
    /// certificate with a matching name too. A peer with a shared key has no names.
    ///
    /// ```no_run
    /// # #[cfg(feature = "tls")] {
    /// # use devts::{Node, Result};
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl Node for Quiet {}
    /// # async fn run() -> Result {
    /// let process = devts::Process::from_env()?; // with `DEVTS_CERT_FILE`, so that peers have names
    /// let node = process
    ///     .join(Quiet)
    ///     .admit(|peer| if peer.has_name("*.db.example") { Ok(()) } else { Err("wrong domain".into()) })
    ///     .await?;
    /// # Ok(node.stop().await?) } }
    /// ```
    pub fn admit(mut self, rule: impl Fn(&Peer) -> Result<(), String> + Send + 'static) -> Self {
        self.options.rule = Some(Admission::new(rule));
        self
    }
}
