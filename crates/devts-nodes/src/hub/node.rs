//! The `Hub` node. It routes events and hooks to its three parts, and sends the heartbeats from which they
//! detect lost events. None of its handlers awaits.

use super::presence::events::{Delta, Fetch, Snapshot};
use super::presence::index::Index;
use super::presence::local::LocalEntries;
use super::presence::replicas::{Host, Replicas};
use super::rate_limit::buckets::Buckets;
use super::rate_limit::events::{Check, Verdict};
use super::support::payload;
use super::support::peers::{KIND, broadcast, other_hubs};
use super::topics::{Published, Router};
use devts::handlers::Gap;
use devts::membership::PeerEvent;
use devts::{Cluster, Context, Event, Node};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The interval of heartbeats and gauge updates.
const TICK: Duration = Duration::from_secs(1);
/// How long a joining hub waits for the others. The heartbeats of a slower hub bring it up to date later.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
const DEFAULT_RATE_LIMIT_CAPACITY: usize = 2_000_000;

/// Reports how far the sender has numbered its events, so that a receiver notices if the last ones were lost.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("hub.heartbeat", codec = "cbor")]
struct Heartbeat {
    published: u64,
    presence_version: u64,
    /// Whether the sender is stopping, and will publish nothing more.
    is_final: bool,
}

/// The request of a joining hub for the point at which it starts.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("hub.hello", codec = "cbor", reply = Welcome)]
struct Hello {}

#[derive(Debug, Serialize, Deserialize)]
struct Welcome {
    published: u64,
    presence: Snapshot,
}

/// A node that provides [rate limits](crate::rate_limit), [presence](crate::presence) and
/// [topics](crate::topics). Tasks use it through a [`HubHandle`](crate::HubHandle).
///
/// Run one hub in each instance of your service. It needs neither a disk nor a quorum, so it stays available
/// on every side of a partition. Hubs communicate only with each other, and add no events to other nodes.
///
/// # Examples
///
/// ```no_run
/// use devts_nodes::{Hub, HubHandle};
///
/// # async fn example() -> devts::Result {
/// let process = devts::Process::from_env()?;
/// let hub = HubHandle::from(process.join(Hub::default()).await?);
/// hub.publish("deployments", String::from("an instance has started")).await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Hub {
    buckets: Buckets,
    pub(crate) router: Router,
    /// The presence entries of all hubs. `local` writes those of this hub, and `replicas` all others.
    pub(crate) index: Index,
    pub(crate) local: LocalEntries,
    replicas: Replicas,
}

#[devts::node("hub")]
impl Node for Hub {
    async fn joined(&mut self, cx: &mut Context<Self>) -> devts::Result {
        self.buckets.salt = cx.random();
        self.router.start(cx);
        self.local.start(cx.origin());
        self.catch_up(cx).await;
        self.tick(cx);
        cx.every(TICK, Hub::tick);
        Ok(())
    }

    #[on]
    fn check(&mut self, check: Check, cx: &mut Context<Self>) -> Verdict {
        self.buckets.check(&check, cx.now())
    }

    #[on]
    fn published(&mut self, message: Published, cx: &mut Context<Self>) {
        self.router.receive(cx.origin(), message);
    }

    #[on]
    fn delta(&mut self, delta: Delta, cx: &mut Context<Self>) {
        self.replicas.apply(cx.origin(), delta, &mut self.index, cx);
    }

    #[on]
    fn fetch(&mut self, _: Fetch) -> Snapshot {
        self.local.snapshot(&self.index)
    }

    #[on]
    fn hello(&mut self, _: Hello) -> Welcome {
        Welcome { published: self.router.published, presence: self.local.snapshot(&self.index) }
    }

    #[on]
    fn heartbeat(&mut self, heartbeat: Heartbeat, cx: &mut Context<Self>) {
        self.router.expect(cx.origin(), heartbeat.published);
        if heartbeat.is_final {
            self.router.hub_finished(cx.origin());
        } else {
            self.replicas.expect(cx.origin(), heartbeat.presence_version, cx);
        }
    }

    async fn peer(&mut self, event: PeerEvent, cx: &mut Context<Self>) {
        match event {
            PeerEvent::Joined(hub) | PeerEvent::Rejoined(hub) if hub.kind == KIND => {
                self.router.hub_arrived();
                // This lets the hub catch up at once. If the send fails, the next tick repeats it.
                _ = cx.send(hub.id, self.next_heartbeat());
            }
            PeerEvent::Left(hub) | PeerEvent::Failed(hub) if hub.kind == KIND => {
                self.router.hub_departed(hub.life());
                self.replicas.remove_departed(&mut self.index, cx);
            }
            _ => {}
        }
    }

    /// Gaps concern emitted events. Hubs emit none and handle none, so there is nothing to warn about.
    async fn gap(&mut self, _: Gap, _: &mut Context<Self>) {}

    async fn stopping(&mut self, cx: &mut Context<Self>) {
        broadcast(cx, Heartbeat { is_final: true, ..self.next_heartbeat() });
    }
}

impl Default for Hub {
    fn default() -> Hub {
        Hub {
            buckets: Buckets::new(DEFAULT_RATE_LIMIT_CAPACITY),
            router: Router::default(),
            index: Index::default(),
            local: LocalEntries::default(),
            replicas: Replicas::default(),
        }
    }
}

impl Hub {
    /// Sets how many rate limit keys this hub can store. The default is 2 000 000.
    ///
    /// A key is stored from its first check until its bucket is full again, and is never evicted earlier. One
    /// limiter can use up to half of the capacity that the other limiters leave free. Beyond that, checks of
    /// its new keys fail with [`HubError::TooManyKeys`](crate::HubError::TooManyKeys).
    ///
    /// ```
    /// let hub = devts_nodes::Hub::default().rate_limit_capacity(10_000_000);
    /// ```
    #[must_use]
    pub fn rate_limit_capacity(mut self, keys: usize) -> Hub {
        self.buckets.capacity = keys;
        self
    }

    /// Removes the entries whose guards were dropped, and returns the rest. Every presence operation starts
    /// with this, so that dropping a guard takes effect immediately on its own instance.
    pub(crate) fn current_presence(&mut self, cx: &mut Context<Self>) -> &Index {
        self.local.remove_released(&mut self.index, cx);
        &self.index
    }

    /// Gets the presence entries and message numbers of the running hubs before `join` returns. The first
    /// `list` is then complete, and the first subscriber gets no `Lagged` for messages from before its time.
    ///
    /// Hubs that are not ready are skipped. They are in this hook too, and would wait for each other.
    async fn catch_up(&mut self, cluster: &Cluster) {
        let hubs: Vec<_> = other_hubs(cluster).into_iter().filter(|hub| hub.ready).collect();
        let requests = hubs.iter().map(|hub| cluster.request(hub.id, Hello {}).timeout(HELLO_TIMEOUT));
        for (hub, welcome) in hubs.iter().zip(join_all(requests).await) {
            if let Ok(Welcome { published, presence }) = welcome
                && presence.boot == hub.boot
            {
                self.router.start_after(hub.life(), published);
                self.replicas.restore(hub.life(), presence, &mut self.index);
            }
        }
    }

    fn next_heartbeat(&self) -> Heartbeat {
        Heartbeat { published: self.router.published, presence_version: self.local.version, is_final: false }
    }

    fn tick(&mut self, cx: &mut Context<Self>) {
        broadcast(cx, self.next_heartbeat());
        // The `peer` hook can report a departure several seconds after the view does.
        self.replicas.remove_departed(&mut self.index, cx);
        self.buckets.tick(cx);
        self.router.set_gauges(cx);
        self.set_presence_gauges(cx);
        payload::set_gauges(cx);
    }

    fn set_presence_gauges(&self, cluster: &Cluster) {
        let gauges = [
            ("devts_hub_presence_entries", "presence entries of all instances", self.index.len() as u64),
            ("devts_hub_presence_bytes", "size of this node's own presence entries", self.local.bytes as u64),
            ("devts_hub_presence_repairs", "snapshots requested after missed changes", self.replicas.repairs),
            ("devts_hub_presence_dropped", "changes dropped for slow subscribers", self.index.dropped),
        ];
        gauges.into_iter().for_each(|(name, text, value)| cluster.set_gauge(name, text, value));
    }
}

impl Host for Hub {
    fn presence(&mut self) -> (&mut Replicas, &mut Index) {
        (&mut self.replicas, &mut self.index)
    }
}
