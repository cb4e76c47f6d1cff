//! A node's configuration, and its policies for panics, partitions and unencrypted links.

pub use devts_proto::config::Config as EngineConfig;

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

/// The default of [`Config::stop_timeout`].
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The limits and timeouts of a node.
///
/// Start from a preset such as [`Config::lan`], change the fields that you need, and pass the result to
/// [`Builder::config`](crate::Builder::config).
///
/// ```
/// let mut config = devts::Config::lan();
/// config.engine.silent_after = std::time::Duration::from_secs(4);
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The settings of the protocol engine: membership, event history and sessions.
    pub engine: EngineConfig,
    /// The size in bytes of the outgoing buffer for broadcast events, and of the buffer for each peer.
    /// Default 1 MiB.
    ///
    /// When a buffer is full, callers wait. Handlers, hooks and closures cannot wait, so they may exceed the
    /// limit by 1 MiB before they get a `Full` error. The default is large enough for efficient batching, and
    /// small enough to apply backpressure early.
    pub outgoing: usize,
    /// The time limit for `join`, including the transfer of the state. Default 30 s.
    ///
    /// While a snapshot is being received, the timeout restarts with every chunk.
    pub join_timeout: Duration,
    /// The default timeout of requests. Default 5 s.
    pub request_timeout: Duration,
    /// The time limit for a donor to start sending a snapshot that a joining node has requested. Default 10
    /// s.
    ///
    /// A donor can be delayed by a slow handler, or by having to wait for events that the joining node
    /// already has. After this timeout the joining node tries another donor. It also does so if a transfer
    /// stalls for this long.
    pub donor_timeout: Duration,
    /// How long a replica keeps the data that only another release of your program can read. Default 30 days.
    ///
    /// It counts whole hours of running since the last such data arrived. With zero, nothing is kept or
    /// repaired.
    ///
    /// - A replica keeps up to 32 MiB of events and four states. Beyond that, it logs an error and depends on
    ///   a complete replica.
    /// - After `keep_unread`, it drops what is left and logs that.
    /// - If the last replica of the new release crashes or loses its disk, its latest events take effect only
    ///   after you roll forward.
    /// - An event of another kind of node is kept if this node handles an earlier version of it, or a running
    ///   replica handles it. Upgrade the replicas before other nodes add an event or a CBOR field.
    pub keep_unread: Duration,
    /// How long `stop` waits for queued messages to be handled, and for acknowledgements. Default 5 s.
    ///
    /// A node gets less if the [deadline of the stop](crate::Process::stop) is near, unless you raise this
    /// value.
    pub stop_timeout: Duration,
    /// How long a node that [stops in a minority](crate::Builder::on_minority) keeps running without a
    /// majority. Default 10 s, minimum 1 s.
    ///
    /// The timer starts when the unreachable members are removed from the view, 2 to 4 s after their last
    /// frame.
    pub minority_timeout: Duration,
    /// The maximum number of open connections. Further connections are closed. Default 1024.
    pub connections: usize,
    /// The maximum number of connections per IP address that have not completed their handshake. Default 128.
    ///
    /// When the limit is exceeded, the oldest of these connections is closed. It therefore also limits how
    /// many nodes can start simultaneously on one host or behind one NAT. Each member at the address raises
    /// the limit by the number of nodes on this port.
    pub ungreeted: usize,
}

impl Config {
    /// Returns the preset for nodes on a local network. This is the default.
    ///
    /// A killed process is detected immediately, and an unresponsive node 2 to 4 s after its last frame.
    pub fn lan() -> Config {
        Config {
            engine: EngineConfig::lan(),
            outgoing: 1 << 20,
            join_timeout: Duration::from_secs(30),
            request_timeout: Duration::from_secs(5),
            donor_timeout: Duration::from_secs(10),
            keep_unread: Duration::from_hours(30 * 24),
            stop_timeout: STOP_TIMEOUT,
            minority_timeout: Duration::from_secs(10),
            connections: 1024,
            ungreeted: 128,
        }
    }

    /// Returns the preset for nodes on a single host. Restarted nodes are found sooner, because the reconnect
    /// backoff is capped at 5 s.
    pub fn local() -> Config {
        Config { engine: EngineConfig::local(), ..Config::lan() }
    }

    /// Returns the preset for nodes that are connected over a wide-area network.
    ///
    /// A killed process is detected immediately, and an unresponsive node 5 to 11 s after its last frame.
    /// Outages of a few seconds are tolerated.
    pub fn wan() -> Config {
        Config { engine: EngineConfig::wan(), ..Config::lan() }
    }

    /// Returns how many bytes of held-back events may be buffered after their flow control credit has been
    /// returned. This is half of the receive budget, in addition to the receive windows.
    pub(crate) fn held(&self) -> usize {
        self.engine.receive_budget / 2
    }

    /// Checks that every field is within its valid range.
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        let rules: [(bool, &'static str, &'static str); 7] = [
            ((4096..=1 << 30).contains(&self.outgoing), "outgoing", "4 KiB to 1 GiB"),
            (!self.join_timeout.is_zero(), "join_timeout", "above zero"),
            (!self.request_timeout.is_zero(), "request_timeout", "above zero"),
            (!self.donor_timeout.is_zero(), "donor_timeout", "above zero"),
            (!self.stop_timeout.is_zero(), "stop_timeout", "above zero"),
            (
                self.connections >= 2 * self.engine.max_members.min(self.engine.full_mesh),
                "connections",
                "at least twice `engine.full_mesh`",
            ),
            (self.ungreeted >= 1, "ungreeted", "at least 1"),
        ];
        if let Some((_, field, must)) = rules.into_iter().find(|(holds, ..)| !holds) {
            return Err(ConfigError { field: field.into(), must: must.into() });
        }
        let engine = self.engine.validate();
        engine.map_err(|error| ConfigError {
            field: format!("engine.{}", error.field),
            must: error.must.into(),
        })
    }
}

impl Default for Config {
    fn default() -> Config {
        Config::lan()
    }
}

/// A setting has an invalid value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigError {
    /// The name of the [`Config`] field or [`Builder`](crate::Builder) method.
    pub field: String,
    /// A description of the valid values.
    pub must: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` must be {}", self.field, self.must)
    }
}

impl std::error::Error for ConfigError {}

/// Selects a preset of [`Config`] by the network between the nodes. Use the same profile for the whole
/// cluster.
///
/// | | heartbeat interval | silence before a node is reported lost | time to refute a suspicion |
/// |---|---|---|---|
/// | `Local` | 500 ms | 2 s | 1 s |
/// | `Lan` | 500 ms | 2 s | 1 s |
/// | `Wan` | 1 s | 5 s | 3 s |
///
/// ```
/// use devts::{Config, settings::Profile};
/// let config = Config::from(Profile::Wan);
/// assert_eq!(config.engine.heartbeat.as_secs(), 1);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Profile {
    /// [`Config::local`].
    Local,
    /// [`Config::lan`].
    Lan,
    /// [`Config::wan`].
    Wan,
}

impl From<Profile> for Config {
    fn from(profile: Profile) -> Config {
        match profile {
            Profile::Local => Config::local(),
            Profile::Lan => Config::lan(),
            Profile::Wan => Config::wan(),
        }
    }
}

/// What a node does after a handler or hook has panicked. The panic is always caught.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnPanic {
    /// The node leaves the cluster and stops, because its state may be inconsistent.
    #[default]
    Stop,
    /// The node continues with its next message. A requester receives an error; for other events the
    /// `rejected` hook is called.
    Continue,
}

/// What a node does when it cannot reach a majority of the [expected](crate::Builder::expect) nodes.
///
/// [`Builder::on_minority`](crate::Builder::on_minority) describes what a node does without this option.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnMinority {
    /// The node keeps running. Both sides of a partition stay available, and merge when the partition heals.
    /// Without a `merge` hook, their states can stay diverged.
    #[default]
    Continue,
    /// The node stops with [`StopError::Minority`](crate::errors::StopError::Minority) after
    /// `Config::minority_timeout`.
    ///
    /// At most one side of a partition keeps running beyond that timeout. After an even split, both sides
    /// stop.
    Stop,
}

/// The behaviour in a minority that follows from [`OnMinority`], or from the node's hooks and settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MinorityRule {
    Continue,
    Stop,
    /// Stop only if failures have left no majority of the [roster](crate::data::roster).
    StopIfLost,
}

/// An explicit opt-out from encryption and authentication, for
/// [`Builder::security`](crate::Builder::security).
#[derive(Clone, Copy, Debug)]
pub struct NoSecurity(());

impl NoSecurity {
    /// Allows unencrypted links on any address.
    ///
    /// Anyone who can reach the port can read all traffic, emit events and become a member. Use this only on
    /// networks that are secured by other means.
    pub fn plaintext_i_accept_the_risk() -> NoSecurity {
        NoSecurity(())
    }
}

/// The node would listen on a non-loopback address without any security configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NotLoopback {
    /// The non-loopback address.
    pub address: SocketAddr,
}

impl fmt::Display for NotLoopback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "other machines can reach {}, but no security is configured, so anyone could read and send \
             events. Generate a key with `devts keygen`, distribute it to all nodes, and add \
             `.security(Keyring::from_file(\"cluster.keys\")?)`. If all nodes run on this machine, bind \
             127.0.0.1. If the network is secured by other means, add \
             `.security(devts::security::NoSecurity::plaintext_i_accept_the_risk())`",
            self.address
        )
    }
}

impl std::error::Error for NotLoopback {}

#[cfg(test)]
mod tests {
    use super::{Config, Profile};
    use std::time::Duration;

    #[test]
    fn presets_are_valid_and_errors_name_the_field() {
        for profile in [Profile::Local, Profile::Lan, Profile::Wan] {
            assert_eq!(Config::from(profile).validate(), Ok(()), "{profile:?}");
        }
        let mut config = Config::lan();
        config.engine.heartbeat = Duration::ZERO;
        assert_eq!(config.validate().unwrap_err().field, "engine.heartbeat");
        let mut config = Config::lan();
        config.outgoing = 0;
        assert_eq!(config.validate().unwrap_err().to_string(), "`outgoing` must be 4 KiB to 1 GiB");
    }
}
