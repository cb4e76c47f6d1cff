//! The `Hub` node. None of its handlers awaits, and it handles only the encoding of the user's values, so
//! user code never runs in its turns.

use super::rate_limit::events::{Apply, Batch, Fetch, Fetched, HandOver, Outcome, Progress, Verdict};
use super::rate_limit::state::{Host, RateLimits};
use super::shared::Shared;
use devts::handlers::{Deferred, Gap};
use devts::membership::PeerEvent;
use devts::parts::{Combined, Encoded, Subscription};
use devts::{Cluster, Context, Node};
use devts_store::__private::sync::lock;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The interval of gauge updates.
const TICK: Duration = Duration::from_secs(1);
const DEFAULT_RATE_LIMIT_CAPACITY: usize = 2_000_000;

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
    rate_limits: Arc<Mutex<RateLimits>>,
    /// The presence entries, and the messages of topics.
    pub(crate) topics: Combined<Encoded, Encoded>,
}

#[devts::node("hub", parts(topics = "hub"))]
impl Node for Hub {
    const EVENTS_FROM: Option<&'static [&'static str]> = Some(&[]);

    async fn joined(&mut self, cx: &mut Context<Self>) -> devts::Result {
        self.rate_limits().joined(cx);
        let subscriptions = self.topics.broadcast.subscriptions()?;
        let shared = Shared::of(cx);
        shared.subscriptions.get_or_init(|| subscriptions);
        self.tick(cx);
        shared.shortcut.open(cx, &self.rate_limits);
        cx.every(TICK, Hub::tick);
        Ok(())
    }

    async fn peer(&mut self, _: PeerEvent, cx: &mut Context<Self>) {
        self.rate_limits().advance(cx);
    }

    #[on]
    fn batch(&mut self, Batch(operations): Batch, cx: &mut Context<Self>) -> Vec<Option<Verdict>> {
        let mut limits = self.rate_limits();
        limits.advance(cx);
        limits.serve_batch(&operations, cx)
    }

    #[on]
    fn apply(&mut self, apply: Apply, cx: &mut Context<Self>) -> Deferred<Outcome> {
        let (reply, deferred) = cx.defer();
        self.rate_limits().serve(apply, reply, cx);
        deferred
    }

    #[on]
    fn fetch(&mut self, fetch: Fetch, cx: &mut Context<Self>) -> Fetched {
        self.rate_limits().serve_fetch(fetch, cx)
    }

    #[on]
    fn hand_over(&mut self, hand_over: HandOver, cx: &mut Context<Self>) -> Progress {
        self.rate_limits().receive(hand_over, cx)
    }

    /// Gaps concern emitted events. Hubs emit none and handle none, so there is nothing to warn about.
    async fn gap(&mut self, _: Gap, _: &mut Context<Self>) {}
}

impl Default for Hub {
    fn default() -> Hub {
        let hub = Hub { rate_limits: Arc::default(), topics: Combined::default() };
        hub.rate_limit_capacity(DEFAULT_RATE_LIMIT_CAPACITY)
    }
}

impl Host for Hub {
    fn rate_limits(&self) -> MutexGuard<'_, RateLimits> {
        lock(&self.rate_limits)
    }
}

impl Hub {
    /// Sets how many rate limit keys this hub can store. The default is 2 000 000.
    ///
    /// A key is stored from its first check until its bucket is full again, and no new key evicts it. One
    /// limiter can use up to half of the capacity that the other limiters leave free. Beyond that, checks of
    /// its new keys fail with [`HubError::TooManyKeys`](crate::HubError::TooManyKeys).
    ///
    /// An attacker therefore cannot reset a victim's limit by sending many other keys. Each key takes a fixed
    /// amount of memory. A warning names a limiter when it has used 80 % of its share.
    ///
    /// Keys that the instance takes over from others have separate space, of twice the capacity. If that
    /// overflows, the keys that are closest to a full bucket are dropped, which is logged. A limiter also
    /// gets no new keys while its total, including those keys, is four fifths of the capacity.
    ///
    /// ```
    /// let hub = devts_nodes::Hub::default().rate_limit_capacity(10_000_000);
    /// ```
    #[must_use]
    pub fn rate_limit_capacity(self, keys: usize) -> Hub {
        self.rate_limits().set_capacity(keys);
        self
    }

    pub(crate) fn subscribe(hub: &Cluster, topic: &str) -> Subscription<Encoded> {
        let shared = Shared::of(hub);
        shared.subscriptions.get().expect("a hub has handles only once it has joined").subscribe(topic)
    }

    fn tick(&mut self, cx: &mut Context<Self>) {
        self.rate_limits().tick(cx);
        #[cfg(feature = "tower")]
        lock(&Shared::of(cx).fallback).tick(cx);
        let presence = self.topics.owned.stats();
        let messages = self.topics.broadcast.stats();
        let undecodable = presence.undecodable + messages.undecodable;
        let gauges = [
            ("devts_hub_presence_entries", "presence entries of all instances", presence.entries),
            ("devts_hub_presence_bytes", "size of this node's own presence entries", presence.bytes),
            ("devts_hub_presence_repairs", "snapshots requested after missed changes", presence.repairs),
            ("devts_hub_presence_dropped", "changes dropped for slow subscribers", presence.dropped),
            ("devts_hub_topic_subscriptions", "subscriptions on this node", messages.subscriptions),
            ("devts_hub_topic_published", "messages that this node published", messages.published),
            ("devts_hub_topic_gaps", "times that this node may have missed messages", messages.gaps),
            ("devts_hub_topic_dropped", "messages dropped for slow subscribers", messages.dropped),
            ("devts_hub_undecodable", "messages and metadata that could not be decoded", undecodable),
        ];
        gauges.into_iter().for_each(|(name, text, value)| cx.set_gauge(name, text, value));
    }
}
