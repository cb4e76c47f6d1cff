//! Shared test helpers. The macros run a test on smol, on multi-threaded and current-thread tokio, and in the
//! simulator. The `Ledger` node records all events by origin, which exposes lost, duplicated and reordered
//! events.

#![allow(dead_code, unreachable_pub, reason = "each test program uses only some of these items")]

pub mod bookkeeping;
pub mod cut;
pub mod gate;
pub mod pki;
pub mod record;
pub mod tap;
pub mod workers;

use devts::handlers::Rejected;
use devts::membership::Life;
use devts::rt::Runtime;
use devts::settings::{OnPanic, Profile};
use devts::{Builder, Bytes, Config, Context, Event, Node, NodeHandle, Smol, Tokio};
use devts_sim::World;
use futures_util::future::{Either, select};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::ops::Range;
use std::panic::Location;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

pub type ArcRuntime = Arc<dyn Runtime>;

/// The timeout for a test in virtual time.
const VIRTUAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout for a test on a real runtime. It is generous enough that only a hanging test reaches it, even
/// on a busy machine.
const REAL_TIMEOUT: Duration = Duration::from_secs(600);

/// Generates a simulator test from each `async fn(ArcRuntime)`. Use it for tests that depend on timing.
#[macro_export]
macro_rules! in_virtual_time {
    ($($(#[$attr:meta])* $name:ident),+ $(,)?) => {
        mod in_virtual_time {
            $($crate::test_on!(simulation, $(#[$attr])* $name);)+
        }
    };
}

/// Generates one test per runtime from each `async fn(ArcRuntime)`. The functions after `not in a simulation`
/// run only on real runtimes, for the given reason.
#[macro_export]
macro_rules! on_every_runtime {
    (
        $($(#[$attr:meta])* $name:ident),+ $(,)?
        $(; not in a simulation: $($(#[$real_attr:meta])* $real:ident: $why:literal),+ $(,)?)?
    ) => {
        $crate::on_every_runtime!(@real $($(#[$attr])* $name,)+ $($($(#[$real_attr])* $real,)+)?);
        mod in_simulation {
            $($crate::test_on!(simulation, $(#[$attr])* $name);)+
        }
    };
    (@real $($(#[$attr:meta])* $name:ident,)+) => {
        mod on_smol {
            $($crate::test_on!(smol, $(#[$attr])* $name);)+
        }
        mod on_tokio {
            $($crate::test_on!(tokio, $(#[$attr])* $name);)+
        }
        mod on_tokio_current_thread {
            $($crate::test_on!(tokio_current_thread, $(#[$attr])* $name);)+
        }
    };
}

/// Generates a test that passes a function of the parent module to the harness of a runtime.
#[macro_export]
macro_rules! test_on {
    ($harness:ident, $(#[$attr:meta])* $name:ident) => {
        #[test]
        $(#[$attr])*
        fn $name() {
            $crate::common::$harness(|runtime| Box::pin(super::$name(runtime)));
        }
    };
}

/// The body of a test. The future is boxed so that the harness is not monomorphized for every test.
type Body = fn(ArcRuntime) -> Pin<Box<dyn Future<Output = ()>>>;

pub fn smol(test: Body) {
    let runtime = Smol::with_threads(1).unwrap();
    runtime.clone().block_on(with_timeout(Arc::new(runtime), REAL_TIMEOUT, test));
}

pub fn tokio(test: Body) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async { with_timeout(Arc::new(Tokio::current().unwrap()), REAL_TIMEOUT, test).await });
}

pub fn tokio_current_thread(test: Body) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { with_timeout(Arc::new(Tokio::current().unwrap()), REAL_TIMEOUT, test).await });
}

/// Returns a config in which `forget_after`, normally 24 hours, is shortened to `day`. Nodes forget a member
/// after one such day, and an incarnation after two.
pub fn with_day(day: Duration) -> Config {
    let mut config = Config::lan();
    config.engine.forget_after = day;
    config
}

/// Returns `count` if `DEVTS_ALL_SEEDS` is set, as in `.ci/release`, and otherwise 1.
pub fn seed_count(count: u64) -> u64 {
    if std::env::var_os("DEVTS_ALL_SEEDS").is_some() { count } else { 1 }
}

/// Returns the random seeds to test: up to three, or as many as `DEVTS_SIM_RUNS` specifies.
pub fn seeds() -> Range<u64> {
    0..std::env::var("DEVTS_SIM_RUNS").map_or(seed_count(3), |count| count.parse().expect("a number"))
}

/// Runs a test on one simulated machine, once per random seed. Seed 0 runs twice and must produce the same
/// trace, which checks that the runtime is the only source of nondeterminism.
pub fn simulation(test: Body) {
    assert_eq!(simulated(0, test), simulated(0, test), "two runs of random seed 0 differ");
    for seed in seeds().skip(1) {
        simulated(seed, test);
    }
}

fn simulated(seed: u64, test: Body) -> u64 {
    eprintln!("random seed {seed}"); // identifies the seed if the test fails
    let world = World::new(seed);
    let machine = world.machine("n1");
    world.block_on(with_timeout(Arc::new(machine), VIRTUAL_TIMEOUT, test)).unwrap();
    world.trace_hash()
}

async fn with_timeout(runtime: ArcRuntime, limit: Duration, test: Body) {
    let limit = runtime.sleep(limit);
    if let Either::Right((_, test)) = select(test(runtime.clone()), limit).await {
        let location =
            UNTIL.get().map_or("outside `until`".into(), |location| format!("in line {}", location.line()));
        // If the test completes when it is polled again, it was either slow or missed a wakeup.
        let completes = matches!(select(test, runtime.sleep(Duration::from_secs(5))).await, Either::Left(_));
        let what =
            if completes { "was slow, or was not woken" } else { "waits for a condition that never holds" };
        panic!("the test {what}, {location}");
    }
}

thread_local! {
    /// The location of the `until` call in which this thread's test is waiting.
    static UNTIL: Cell<Option<&'static Location<'static>>> = const { Cell::new(None) };
}

/// Waits until the condition holds.
#[track_caller]
pub fn until<F: Future<Output = bool>>(
    runtime: &ArcRuntime,
    mut holds: impl FnMut() -> F,
) -> impl Future<Output = ()> {
    let location = Location::caller();
    async move {
        UNTIL.set(Some(location));
        while !holds().await {
            runtime.sleep(Duration::from_millis(5)).await;
        }
        UNTIL.set(None);
    }
}

/// Returns an address with an unused port, which no other test can take.
pub async fn free_address(runtime: &ArcRuntime) -> SocketAddr {
    if runtime.name() == "sim" {
        // The simulator assigns its ports in sequence, and a real port would differ between runs of one seed.
        return runtime.transport().listen(([127, 0, 0, 1], 0).into()).await.unwrap().address();
    }
    ([127, 0, 0, 1], devts_harness::free_port().unwrap()).into()
}

/// A numbered event.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Event)]
#[event("test.note")]
pub struct Note(pub u64);

/// A numbered event of 4 KiB, for filling the event history quickly.
#[derive(Serialize, Deserialize, Event)]
#[event("test.page")]
pub struct Page(pub u64, Bytes);

impl Page {
    pub fn new(number: u64) -> Page {
        Page(number, vec![0; 4 << 10].into())
    }
}

/// Requests the number of all recorded notes.
#[derive(Serialize, Deserialize, Event)]
#[event("test.count", reply = u64)]
pub struct Count;

/// Makes the handler return an error or panic.
#[derive(Serialize, Deserialize, Event)]
#[event("test.fail", reply = u64)]
pub struct Fail {
    pub panic: bool,
}

/// A callback that the ledger runs in its `stopping` hook.
pub type StoppingHook = Box<dyn FnOnce(&Ledger) + Send>;

/// A node that records the numbers that it receives, by origin and in order, as well as all hook calls.
#[derive(Default)]
pub struct Ledger {
    pub notes: BTreeMap<(u64, u64), Vec<u64>>,
    pub restored: bool,
    pub peers: Vec<String>,
    pub rejected: Vec<String>,
    pub gaps: Vec<String>,
    pub stopping: Option<StoppingHook>,
}

impl Ledger {
    pub fn of(&self, origin: Life) -> Vec<u64> {
        self.notes.get(&(origin.node.get(), origin.boot)).cloned().unwrap_or_default()
    }

    fn record(&mut self, number: u64, origin: Life) {
        self.notes.entry((origin.node.get(), origin.boot)).or_default().push(number);
    }

    pub fn total(&self) -> usize {
        self.notes.values().map(Vec::len).sum()
    }
}

#[devts::node("ledger")]
impl Node for Ledger {
    #[on]
    fn note(&mut self, Note(number): Note, cx: &mut Context<Self>) {
        self.record(number, cx.origin());
    }

    #[on]
    fn page(&mut self, page: Page, cx: &mut Context<Self>) {
        self.record(page.0, cx.origin());
    }

    #[on]
    fn count(&mut self, _: Count) -> u64 {
        self.total() as u64
    }

    #[on]
    fn fail(&mut self, event: Fail) -> devts::Result<u64> {
        assert!(!event.panic, "on purpose");
        Err(devts::Error::msg("failed on purpose"))
    }

    #[snapshot]
    fn snapshot(&self) -> BTreeMap<(u64, u64), Vec<u64>> {
        self.notes.clone()
    }

    #[restore]
    fn restore(&mut self, notes: BTreeMap<(u64, u64), Vec<u64>>) {
        self.notes = notes;
        self.restored = true;
    }

    async fn peer(&mut self, event: devts::membership::PeerEvent, _: &mut Context<Self>) {
        let text = format!("{event:?}");
        self.peers.push(text.split('(').next().unwrap_or_default().to_string());
    }

    async fn rejected(&mut self, rejected: Rejected, _: &mut Context<Self>) {
        self.rejected.push(rejected.to_string());
    }

    async fn gap(&mut self, gap: devts::handlers::Gap, _: &mut Context<Self>) {
        self.gaps.push(format!("{gap:?}"));
    }

    async fn stopping(&mut self, _: &mut Context<Self>) {
        if let Some(hook) = self.stopping.take() {
            hook(self);
        }
    }
}

/// Returns a builder for a `Ledger` node.
pub fn ledger(runtime: &ArcRuntime, seeds: impl devts::settings::ToSeeds) -> Builder<Ledger> {
    devts::join(seeds, Ledger::default()).runtime(runtime.clone()).profile(Profile::Local)
}

/// Starts a cluster of `count` ledgers and waits until they all see each other.
pub async fn ledgers(runtime: &ArcRuntime, count: usize) -> Vec<NodeHandle<Ledger>> {
    let mut nodes = vec![ledger(runtime, ()).on_panic(OnPanic::Continue).await.unwrap()];
    while nodes.len() < count {
        let seed = nodes[0].address();
        nodes.push(ledger(runtime, seed).must_join().on_panic(OnPanic::Continue).await.unwrap());
    }
    for node in &nodes {
        until(runtime, async || node.view().len() == count).await;
    }
    nodes
}

/// Returns the current incarnation of a node.
pub fn life<N>(node: &NodeHandle<N>) -> Life {
    node.view().member(node.id()).unwrap().life()
}

/// Waits until the latest event of the `peer` hook is `Left`. The view can change before the hook runs.
pub async fn until_left_is_reported(runtime: &ArcRuntime, node: &NodeHandle<Ledger>) {
    let last_event = async || node.with(|ledger, _| ledger.peers.last().cloned()).await.unwrap();
    until(runtime, async || last_event().await.as_deref() == Some("Left")).await;
}

pub async fn stop<N>(nodes: impl IntoIterator<Item = NodeHandle<N>>) {
    for node in nodes {
        node.stop().await.unwrap();
    }
}

/// Behaves like a UUID: deserialization only accepts exactly 16 bytes.
#[derive(Clone, Copy)]
pub struct Uuid(pub [u8; 16]);

impl Serialize for Uuid {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Uuid {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Uuid, D::Error> {
        let bytes = Bytes::deserialize(deserializer)?;
        bytes[..].try_into().map(Uuid).map_err(|_| serde::de::Error::custom("not 16 bytes"))
    }
}
