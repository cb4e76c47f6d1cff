//! The settings of a node, and how it treats panics and unprotected networks.

pub use devts_proto::config::Config as EngineConfig;

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

/// The settings of a node. Start from a preset and change fields; pass it to [`crate::Builder::config`].
///
/// ```
/// let mut config = devts::Config::lan();
/// config.engine.silent_after = std::time::Duration::from_secs(4);
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The settings of the engine: membership, history and sessions.
    pub engine: EngineConfig,
    /// How many bytes of events, or of calls to one peer, may wait to be sent. Default 1 MiB.
    ///
    /// Beyond this callers wait. Turns never wait, and get `Full` 1 MiB later. The default is large enough for
    /// efficient batches and small enough to slow callers early.
    pub outgoing: usize,
    /// How long `join` may take until the node is in the cluster and restored. Default 30 s.
    ///
    /// While a snapshot arrives, `join` waits for so long after each part of it.
    pub join_timeout: Duration,
    /// The timeout of requests that do not set one. Default 5 s.
    pub request_timeout: Duration,
    /// How long this node may take to begin a snapshot that a joiner requested. Default 10 s.
    ///
    /// It takes longer if a turn does not end, or if this node lacks events that the joiner has. Then the joiner asks
    /// another donor. It also does so when nothing has arrived from the first for so long.
    pub donor_timeout: Duration,
    /// How long `stop` waits for queued and running turns, and for acknowledgements. Default 5 s.
    pub stop_timeout: Duration,
    /// How long a node with [`OnMinority::Stop`] may be without a majority before it stops. Default 10 s.
    ///
    /// It begins when the missing members are removed from the view, 2 to 4 s after their last frame. Less than a second counts as one.
    pub minority_timeout: Duration,
    /// The limit of open connections. Further ones are closed. Default 1024.
    pub connections: usize,
    /// The limit of connections from one IP address before their handshake is complete. Default 128.
    ///
    /// Beyond it the oldest of them is closed. So 128 nodes can start at once on one machine, or behind one router.
    pub ungreeted: usize,
}

impl Config {
    /// For nodes in one network. The default.
    ///
    /// A killed process is detected at once, a silent node 2 to 4 s after its last frame.
    pub fn lan() -> Config {
        Config {
            engine: EngineConfig::lan(),
            outgoing: 1 << 20,
            join_timeout: Duration::from_secs(30),
            request_timeout: Duration::from_secs(5),
            donor_timeout: Duration::from_secs(10),
            stop_timeout: Duration::from_secs(5),
            minority_timeout: Duration::from_secs(10),
            connections: 1024,
            ungreeted: 128,
        }
    }

    /// For nodes on one machine. Restarted nodes are found sooner, because redials are at most 5 s apart.
    pub fn local() -> Config {
        Config { engine: EngineConfig::local(), ..Config::lan() }
    }

    /// For nodes in distant networks.
    ///
    /// A killed process is detected at once, a silent node 5 to 11 s after its last frame. Interruptions of a few
    /// seconds are tolerated.
    pub fn wan() -> Config {
        Config { engine: EngineConfig::wan(), ..Config::lan() }
    }

    /// How many bytes of events may wait beside the receive windows, which take the other half of the budget: see `Mailbox::prepay`.
    pub(crate) fn held(&self) -> usize {
        self.engine.receive_budget / 2
    }

    /// Checks every field against its range.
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

/// A setting outside of its range.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigError {
    /// The field of [`Config`], or the method of [`crate::Builder`].
    pub field: String,
    /// The valid range.
    pub must: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` must be {}", self.field, self.must)
    }
}

impl std::error::Error for ConfigError {}

/// A preset of [`Config`], chosen by the distance between nodes. Use the same one for the whole cluster.
///
/// | | heartbeat | silence until reported lost | time to contradict |
/// |---|---|---|---|
/// | `Local` | 500 ms | 2 s | 1 s |
/// | `Lan` | 500 ms | 2 s | 1 s |
/// | `Wan` | 1 s | 5 s | 3 s |
///
/// ```
/// use devts::{Config, Profile};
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

/// The reaction to a panic in a handler or hook. The panic is always caught.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnPanic {
    /// The node leaves and stops, because its state may be half changed.
    #[default]
    Stop,
    /// The node continues with its next turn. The requester, if there is one, gets an error; otherwise the `rejected`
    /// hook is called.
    Continue,
}

/// What a node does without a majority of the nodes of [`crate::Builder::expect`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnMinority {
    /// The node continues. Both sides of a partition serve, and merge when they reach each other again.
    #[default]
    Continue,
    /// The node stops after `Config::minority_timeout`, with [`crate::StopError::Minority`]. At most one side of a
    /// partition serves for longer than that; with an even split neither does.
    Stop,
}

/// The opt-out from protected links, for [`crate::Builder::security`]. A `Keyring` protects them.
#[derive(Clone, Copy, Debug)]
pub struct Security(());

impl Security {
    /// Sends plain text on any address. Anybody who reaches the port can read everything, emit events and become a
    /// member.
    ///
    /// For networks that are protected by other means.
    pub fn plaintext_i_accept_the_risk() -> Security {
        Security(())
    }
}

/// The address can be reached from other machines, but links are not protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NotLoopback {
    /// The address.
    pub address: SocketAddr,
}

impl fmt::Display for NotLoopback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "other machines can reach {}, and nothing protects the links: anybody could read all events and send \
             their own. Make a key with `devts keygen`, give it to all nodes, and add \
             `.security(Keyring::from_file(\"cluster.keys\")?)`. For nodes of this machine alone use 127.0.0.1. If the \
             network is protected by other means, add `.security(Security::plaintext_i_accept_the_risk())`",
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
