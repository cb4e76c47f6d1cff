//! The engine's limits and timeouts, with their defaults.

use crate::checksum::{self, Checksum};
use alloc::string::String;
use core::fmt;
use core::time::Duration;

/// The maximum message size of any node, in bytes, excluding headers. [`Config::max_message`] can be lower.
pub const MAX_MESSAGE: usize = 16 << 20;
/// The maximum size of a *run*, a batch of consecutive events that is sent as one frame, in bytes.
///
/// An event with a 64 KiB payload fits together with its header and encoding overhead. Fragmenting and
/// reassembling such events was measured to cost 50 % more.
#[doc(hidden)]
pub const MAX_RUN: usize = 64 * 1024 + 64;
/// The maximum frame size: the largest batch of events plus the frame header.
#[doc(hidden)]
pub const MAX_FRAME: usize = MAX_RUN + 64;
/// The maximum length of a schema that is announced outside the table of event types, such as the schema of a
/// snapshot.
#[doc(hidden)]
pub const MAX_SHAPE: usize = 32 * 1024;
/// The maximum length of the schema of a member's `info`. Every member stores these schemas.
#[doc(hidden)]
pub const MAX_INFO_SHAPE: usize = 1024;
/// The maximum number of bytes that a peer may send up to the end of its `Hello`.
#[doc(hidden)]
pub const MAX_GREETING: usize = 4 * 1024;
/// The maximum length of an event name, a node kind or an address, in bytes.
pub const MAX_NAME: usize = 255;
/// The maximum size of a member's `info`, in bytes. This keeps a membership record below 5 KiB.
pub const MAX_INFO: usize = 4 * 1024;
/// The maximum number of membership claims per frame.
#[doc(hidden)]
pub const MAX_CLAIMS: usize = 64;
/// The maximum number of reports per frame, which keeps the frame below 3 KiB.
#[doc(hidden)]
pub const MAX_REPORTS: usize = 64;

/// The default of [`Config::channel_window`]. It is not a round number, so that it differs from the windows
/// that programs configure.
pub(crate) const ADAPTIVE_CHANNEL_WINDOW: usize = (4 << 20) - INITIAL_CHANNEL_WINDOW;
/// The size with which the default window starts.
pub(crate) const INITIAL_CHANNEL_WINDOW: usize = 256 << 10;

/// The limits and timeouts of the engine.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The cluster name, at most 255 bytes. Empty by default. Peers whose name differs are refused.
    pub cluster: String,
    /// The expected number of nodes of this node's kind, or 0 (the default) if unknown.
    ///
    /// If set, a cluster is founded only by a majority of that number. It must not exceed `max_members`, and
    /// must be the same on all nodes of the kind.
    pub expect: usize,
    /// The maximum cluster size, including this node: 2 to 2 000, default 2 000. Further joiners are refused
    /// with `ClusterFull`.
    pub max_members: usize,
    /// The largest cluster that uses a full mesh: 2 to 64, default 64.
    ///
    /// In a full mesh, every node connects to every other node and sends its events directly. Larger clusters
    /// use a broadcast tree. All members should use the same value.
    pub full_mesh: usize,
    /// The heartbeat interval between an observer and the member that it monitors: 10 ms to 1 min, default
    /// 500 ms (WAN: 1 s).
    ///
    /// Other links, which exist in clusters of more than nine members, use eight times this interval.
    pub heartbeat: Duration,
    /// How long a link may be silent before a second one is dialled in parallel.
    ///
    /// Must be longer than `heartbeat`. The default is 1 s, or two missed heartbeats (WAN: 2 s).
    pub redial_after: Duration,
    /// How long a member may be silent before its observers report it as lost.
    ///
    /// Must be longer than `redial_after`. The default is 2 s (WAN: 5 s), since TCP was measured to stall for
    /// up to 1.5 s at 5 % packet loss.
    pub silent_after: Duration,
    /// The grace period in which other members can contradict a report that a member is lost.
    ///
    /// A report that the member is still reachable remains valid for three grace periods. Without such a
    /// report, the accused member is removed after at most two grace periods. Must be at least `heartbeat`.
    /// The default is 1 s (WAN: 3 s).
    pub grace: Duration,
    /// The handshake timeout, measured from accept or connect. Default 5 s.
    pub handshake: Duration,
    /// The initial and maximum backoff between dials of a seed address or a failed member.
    ///
    /// The backoff doubles after each failure and has jitter. The default is 250 ms to 60 s (local: 100 ms to
    /// 5 s). While this node is alone, seeds are dialled at least every 5 s.
    pub redial: (Duration, Duration),
    /// How long a flapping member must stay reachable before it is readmitted. Zero disables flap damping.
    ///
    /// This applies in clusters of more than nine members, to a member that fails twice within 10 min other
    /// than in a mass failure. Each further failure doubles the time, up to a factor of ten. The default is
    /// 60 s, so that a link that flaps every 20 s does not keep changing all views.
    pub steady_after: Duration,
    /// How long a failed member is remembered and redialled, and events are retained for it. Default 24 h.
    pub forget_after: Duration,
    /// The size of the event history in bytes, shared by all origins. Default 16 MiB.
    ///
    /// Each emitter gets a share of the history, and may be ahead of its slowest receiver by half of that
    /// share. With 64 emitting members, that is 128 KiB. Only event bytes are counted. Large batches stay in
    /// the buffer in which they were emitted or received, so actual memory use can be up to five times as
    /// high.
    pub history: usize,
    /// How many bytes of events one peer may send before this node's handlers have consumed them. The same
    /// limit applies separately to calls. Default 4 MiB.
    pub receive_window: usize,
    /// The limit on the receive windows of all peers together. At least twice `receive_window`, default 256
    /// MiB.
    ///
    /// If the full windows do not fit, each peer gets an equal share of at least 128 KiB. Credit that was
    /// already granted is not revoked. Each peer may always complete one message that exceeds its window.
    pub receive_budget: usize,
    /// How many bytes of calls (sends, requests and channel openings) are buffered per peer until
    /// acknowledged. Default 4 MiB.
    ///
    /// In addition, channel messages may have three quarters of this in flight.
    pub session: usize,
    /// The maximum size of a message that this node sends, in bytes, excluding headers. The default and
    /// maximum is 16 MiB.
    ///
    /// Larger incoming messages are still accepted, since nodes may be configured differently.
    pub max_message: usize,
    /// How many requests of one peer may be queued or running at this node. Further requests get `Busy`.
    /// Default 256.
    pub requests: usize,
    /// How many bytes may be in flight or unread on one channel in each direction. A larger message is sent
    /// on its own.
    ///
    /// The default, 3 840 KiB, is adaptive: a window starts at 256 KiB, and grows to that size only while the
    /// reader keeps up, and only if both nodes use the default. Any other value is a fixed window.
    pub channel_window: usize,
    /// How long a member may block an emitter, or throttle it to less than half the speed of other receivers,
    /// before it is excluded from backpressure.
    ///
    /// An excluded member that does not catch up sees a gap or restores a snapshot. Default 5 s.
    pub slow_after: Duration,
    /// The CRC-32C implementation for plaintext frames. The default is portable, and a driver can set a
    /// faster one.
    pub checksum: Checksum,
    /// Whether all links are encrypted. If both ends set this, events and calls are sent without a checksum.
    /// Default `false`.
    pub encrypted: bool,
}

impl Default for Config {
    fn default() -> Config {
        Config::lan()
    }
}

/// An error for a [`Config`] field that is out of range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// The name of the field.
    pub field: &'static str,
    /// A description of the valid range.
    pub must: &'static str,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "config field `{}` must be {}", self.field, self.must)
    }
}

impl core::error::Error for ConfigError {}

impl Config {
    /// Returns the default profile, for nodes in one local network.
    ///
    /// A silent node is reported as lost after 2 s. It is removed once most of its observers agree, or 2 s
    /// later if no member hears from it.
    pub fn lan() -> Config {
        Config {
            cluster: String::new(),
            expect: 0,
            max_members: 2000,
            full_mesh: 64,
            heartbeat: Duration::from_millis(500),
            redial_after: Duration::from_secs(1),
            silent_after: Duration::from_secs(2),
            grace: Duration::from_secs(1),
            handshake: Duration::from_secs(5),
            redial: (Duration::from_millis(250), Duration::from_secs(60)),
            steady_after: Duration::from_secs(60),
            forget_after: Duration::from_hours(24),
            history: 16 << 20,
            receive_window: 4 << 20,
            receive_budget: 256 << 20,
            session: 4 << 20,
            max_message: MAX_MESSAGE,
            requests: 256,
            channel_window: ADAPTIVE_CHANNEL_WINDOW,
            slow_after: Duration::from_secs(5),
            checksum: checksum::crc32c,
            encrypted: false,
        }
    }

    /// Returns the profile for nodes on one machine, which redials failed members at least every 5 s.
    ///
    /// The failure timeouts are those of [`Config::lan`], since a busy machine can starve a process for more
    /// than a second.
    pub fn local() -> Config {
        Config { redial: (Duration::from_millis(100), Duration::from_secs(5)), ..Config::lan() }
    }

    /// Returns the profile for distant nodes, whose links lose packets or stall for seconds.
    ///
    /// A silent node is reported as lost after 5 s, and the grace period is 3 s.
    pub fn wan() -> Config {
        Config {
            heartbeat: Duration::from_secs(1),
            redial_after: Duration::from_secs(2),
            silent_after: Duration::from_secs(5),
            grace: Duration::from_secs(3),
            ..Config::lan()
        }
    }

    pub(crate) fn has_adaptive_channels(&self) -> bool {
        self.channel_window == ADAPTIVE_CHANNEL_WINDOW
    }

    /// Returns the window that every channel has, even if it is never read. Not part of the public API.
    #[doc(hidden)]
    pub fn initial_channel_window(&self) -> usize {
        if self.has_adaptive_channels() { INITIAL_CHANNEL_WINDOW } else { self.channel_window }
    }

    /// Checks the range of every field and the constraints between fields.
    ///
    /// # Errors
    ///
    /// Returns the first field that is out of range.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let rules = self.periods().into_iter().chain(self.sizes());
        match rules.into_iter().find(|(holds, ..)| !holds) {
            Some((_, field, must)) => Err(ConfigError { field, must }),
            None => Ok(()),
        }
    }

    /// Checks the durations. Their upper limits are low enough that sums of them cannot overflow.
    fn periods(&self) -> [Constraint; 9] {
        let ms = Duration::from_millis(1);
        let hour = Duration::from_secs(3600);
        let (shortest, longest) = self.redial;
        let redial = shortest >= ms && shortest <= longest && longest <= 24 * hour;
        let remembered = self.silent_after..=366 * 24 * hour;
        [
            ((10 * ms..=60_000 * ms).contains(&self.heartbeat), "heartbeat", "10 ms to 1 min"),
            (
                self.redial_after > self.heartbeat && self.redial_after <= hour,
                "redial_after",
                "longer than heartbeat, at most 1 h",
            ),
            (
                self.silent_after > self.redial_after && self.silent_after <= hour,
                "silent_after",
                "longer than redial_after, at most 1 h",
            ),
            ((self.heartbeat..=hour).contains(&self.grace), "grace", "between heartbeat and 1 h"),
            ((100 * ms..=hour).contains(&self.handshake), "handshake", "100 ms to 1 h"),
            (redial, "redial", "a pair (min, max) with 1 ms <= min <= max <= 24 h"),
            (self.steady_after <= hour, "steady_after", "at most 1 h"),
            (remembered.contains(&self.forget_after), "forget_after", "between silent_after and 366 days"),
            ((10 * ms..=hour).contains(&self.slow_after), "slow_after", "10 ms to 1 h"),
        ]
    }

    fn sizes(&self) -> [Constraint; 11] {
        [
            (self.cluster.len() <= MAX_NAME, "cluster", "at most 255 bytes"),
            ((2..=2000).contains(&self.max_members), "max_members", "2 to 2000"),
            (self.expect <= self.max_members, "expect", "at most max_members"),
            ((2..=64).contains(&self.full_mesh), "full_mesh", "2 to 64"),
            (self.history >= 1 << 20, "history", "at least 1 MiB"),
            (self.receive_window >= 128 << 10, "receive_window", "at least 128 KiB"),
            (
                self.receive_budget / 2 >= self.receive_window,
                "receive_budget",
                "at least twice receive_window",
            ),
            (self.session >= 128 << 10, "session", "at least 128 KiB"),
            ((1..=MAX_MESSAGE).contains(&self.max_message), "max_message", "1 byte to 16 MiB"),
            (self.requests >= 1, "requests", "at least 1"),
            (self.channel_window >= 1, "channel_window", "at least 1 byte"),
        ]
    }
}

/// Whether a constraint holds, the name of the field, and a description of its valid range.
type Constraint = (bool, &'static str, &'static str);

#[cfg(test)]
mod tests {
    use super::Config;
    use core::time::Duration;

    type Change = fn(&mut Config);

    /// Each entry sets one field to an invalid value.
    const WRONG: [(&str, Change); 28] = [
        ("cluster", |config| config.cluster = "x".repeat(256)),
        ("max_members", |config| config.max_members = 1),
        ("max_members", |config| config.max_members = usize::MAX),
        ("expect", |config| config.expect = 2001),
        ("full_mesh", |config| config.full_mesh = 65),
        ("heartbeat", |config| config.heartbeat = Duration::ZERO),
        ("heartbeat", |config| config.heartbeat = Duration::MAX),
        ("redial_after", |config| config.redial_after = config.heartbeat),
        ("redial_after", |config| config.redial_after = Duration::MAX),
        ("silent_after", |config| config.silent_after = config.redial_after),
        ("silent_after", |config| config.silent_after = Duration::MAX),
        ("grace", |config| config.grace = config.heartbeat / 2),
        ("grace", |config| config.grace = Duration::MAX),
        ("handshake", |config| config.handshake = Duration::ZERO),
        ("redial", |config| config.redial.0 = Duration::ZERO),
        ("redial", |config| config.redial.0 = config.redial.1 * 2),
        ("redial", |config| config.redial.1 = Duration::MAX),
        ("steady_after", |config| config.steady_after = Duration::MAX),
        ("forget_after", |config| config.forget_after = config.silent_after / 2),
        ("forget_after", |config| config.forget_after = Duration::MAX),
        ("slow_after", |config| config.slow_after = Duration::ZERO),
        ("history", |config| config.history = 0),
        ("receive_window", |config| config.receive_window = 0),
        ("receive_budget", |config| config.receive_budget = 2 * config.receive_window - 1),
        ("session", |config| config.session = 0),
        ("max_message", |config| config.max_message = 17 << 20),
        ("requests", |config| config.requests = 0),
        ("channel_window", |config| config.channel_window = 0),
    ];

    #[test]
    fn validate_accepts_all_profiles_and_names_the_invalid_field() {
        for profile in [Config::local, Config::lan, Config::wan] {
            assert_eq!(profile().validate(), Ok(()));
            for (field, change) in WRONG {
                let mut config = profile();
                change(&mut config);
                let error = config.validate().expect_err(field);
                assert_eq!(error.field, field, "{error}");
            }
        }
        let mut config = Config::lan();
        config.grace = Duration::from_millis(1);
        assert_eq!(
            config.validate().unwrap_err().to_string(),
            "config field `grace` must be between heartbeat and 1 h"
        );
    }

    #[test]
    fn wan_profile_has_longer_timeouts() {
        let times = |config: Config| {
            [config.heartbeat, config.redial_after, config.silent_after, config.grace]
                .map(|time| time.as_millis())
        };
        assert_eq!(times(Config::local()), [500, 1000, 2000, 1000]);
        assert_eq!(times(Config::lan()), [500, 1000, 2000, 1000]);
        assert_eq!(times(Config::wan()), [1000, 2000, 5000, 3000]);
    }
}
