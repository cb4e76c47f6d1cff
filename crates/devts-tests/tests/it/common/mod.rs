//! Shared by the tests: runs each test on smol, multi-threaded tokio, current-thread tokio and in the simulator. The
//! node `Ledger` records all events by origin, which shows lost, repeated and reordered ones.

#![allow(dead_code, unreachable_pub, reason = "each test program uses only some of these items")]

pub mod cut;
pub mod pki;

use devts::{
    Builder, Bytes, Config, Context, Event, Life, Node, NodeHandle, OnPanic, Profile, Rejected, Runtime,
    Smol, Tokio,
};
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

/// The limit for a test in virtual time.
const LIMIT: Duration = Duration::from_secs(60);

/// The limit for a test on a real runtime. Only a test that hangs reaches it, however busy the machine is.
const PATIENCE: Duration = Duration::from_secs(600);

/// Makes a test in the simulator from each `async fn(ArcRuntime)`: for results that depend on time, such as timeouts.
#[macro_export]
macro_rules! in_virtual_time {
    ($($name:ident),+ $(,)?) => {
        mod in_virtual_time {
            $(#[test] fn $name() { $crate::common::simulation(|runtime| Box::pin(super::$name(runtime))); })+
        }
    };
}

/// Makes a test for each runtime from each `async fn(ArcRuntime)`. Those after `not in a simulation` run only on real
/// runtimes, for the given reason.
#[macro_export]
macro_rules! on_every_runtime {
    ($($name:ident,)+; not in a simulation: $($real:ident: $why:literal),+ $(,)?) => {
        $crate::on_every_runtime!(@real $($name,)+ $($real,)+);
        mod in_simulation {
            $(#[test] fn $name() { $crate::common::simulation(|runtime| Box::pin(super::$name(runtime))); })+
            $(#[test] #[ignore = $why] fn $real() {})+
        }
    };
    ($($name:ident),+ $(,)?) => {
        $crate::on_every_runtime!(@real $($name,)+);
        mod in_simulation {
            $(#[test] fn $name() { $crate::common::simulation(|runtime| Box::pin(super::$name(runtime))); })+
        }
    };
    (@real $($name:ident,)+) => {
        mod on_smol {
            $(#[test] fn $name() { $crate::common::smol(|runtime| Box::pin(super::$name(runtime))); })+
        }
        mod on_tokio {
            $(#[test] fn $name() { $crate::common::tokio(|runtime| Box::pin(super::$name(runtime))); })+
        }
        mod on_tokio_current_thread {
            $(#[test] fn $name() { $crate::common::tokio_current_thread(|runtime| Box::pin(super::$name(runtime))); })+
        }
    };
}

/// The body of a test. Boxed, so that it is compiled only once.
type Body = fn(ArcRuntime) -> Pin<Box<dyn Future<Output = ()>>>;

pub fn smol(test: Body) {
    let runtime = Smol::with_threads(1).unwrap();
    runtime.clone().block_on(limited(Arc::new(runtime), PATIENCE, test));
}

pub fn tokio(test: Body) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async { limited(Arc::new(Tokio::current().unwrap()), PATIENCE, test).await });
}

pub fn tokio_current_thread(test: Body) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { limited(Arc::new(Tokio::current().unwrap()), PATIENCE, test).await });
}

/// Nodes that forget a member after so long a day, and a life after two.
pub fn with_day(day: Duration) -> Config {
    let mut config = Config::lan();
    config.engine.forget_after = day;
    config
}

/// The random seeds of a test: three, or `DEVTS_SEEDS`.
pub fn seeds() -> Range<u64> {
    0..std::env::var("DEVTS_SEEDS").map_or(3, |count| count.parse().expect("a number"))
}

/// Runs a test on one simulated machine, in the orders of random seeds. Two runs of one seed must be equal: devts may depend only on its
/// runtime.
pub fn simulation(test: Body) {
    assert_eq!(simulated(0, test), simulated(0, test), "two runs of random seed 0 differ");
    for seed in seeds().skip(1) {
        simulated(seed, test);
    }
}

fn simulated(seed: u64, test: Body) -> u64 {
    eprintln!("random seed {seed}"); // the last line that a failed test prints
    let world = World::new(seed);
    let machine = world.machine("n1");
    world.block_on(limited(Arc::new(machine), LIMIT, test)).unwrap();
    world.trace_hash()
}

async fn limited(runtime: ArcRuntime, limit: Duration, test: Body) {
    let limit = runtime.sleep(limit);
    if let Either::Right((_, test)) = select(test(runtime.clone()), limit).await {
        let place = UNTIL.get().map_or("outside `until`".into(), |place| format!("in line {}", place.line()));
        // A test that continues when it is polled again was slow, or was not woken.
        let ends = matches!(select(test, runtime.sleep(Duration::from_secs(5))).await, Either::Left(_));
        let what = if ends { "was slow, or was not woken" } else { "waits for a condition that never holds" };
        panic!("the test {what}, {place}");
    }
}

thread_local! {
    /// The line at which the test of this thread waits.
    static UNTIL: Cell<Option<&'static Location<'static>>> = const { Cell::new(None) };
}

/// Waits until the condition holds.
#[track_caller]
pub fn until<F: Future<Output = bool>>(
    runtime: &ArcRuntime,
    mut holds: impl FnMut() -> F,
) -> impl Future<Output = ()> {
    let place = Location::caller();
    async move {
        UNTIL.set(Some(place));
        while !holds().await {
            runtime.sleep(Duration::from_millis(5)).await;
        }
        UNTIL.set(None);
    }
}

/// An address with a free port, which another process could take in the meantime.
pub async fn free_address(runtime: &ArcRuntime) -> SocketAddr {
    runtime.transport().listen(([127, 0, 0, 1], 0).into()).await.unwrap().address()
}

/// A numbered event.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Event)]
#[event("test.note")]
pub struct Note(pub u64);

/// A numbered event of 4 KiB. Few of them fill a history.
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

/// Lets the handler fail or panic.
#[derive(Serialize, Deserialize, Event)]
#[event("test.fail", reply = u64)]
pub struct Fail {
    pub panic: bool,
}

/// Called with the ledger when it stops.
pub type StoppingHook = Box<dyn FnOnce(&Ledger) + Send>;

/// Records the numbers of each origin in their order, and the calls of hooks.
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

    async fn peer(&mut self, event: devts::PeerEvent, _: &mut Context<Self>) {
        let text = format!("{event:?}");
        self.peers.push(text.split('(').next().unwrap_or_default().to_string());
    }

    async fn rejected(&mut self, rejected: Rejected, _: &mut Context<Self>) {
        self.rejected.push(rejected.to_string());
    }

    async fn gap(&mut self, gap: devts::Gap, _: &mut Context<Self>) {
        self.gaps.push(format!("{gap:?}"));
    }

    async fn stopping(&mut self, _: &mut Context<Self>) {
        if let Some(hook) = self.stopping.take() {
            hook(self);
        }
    }
}

/// The builder of a ledger.
pub fn ledger(runtime: &ArcRuntime, seeds: impl devts::ToSeeds) -> Builder<Ledger> {
    devts::join(seeds, Ledger::default()).runtime(runtime.clone()).profile(Profile::Local)
}

/// A cluster of this many ledgers.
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

/// The life of a node.
pub fn life<N>(node: &NodeHandle<N>) -> Life {
    node.view().member(node.id()).unwrap().life()
}

pub async fn stop<N>(nodes: impl IntoIterator<Item = NodeHandle<N>>) {
    for node in nodes {
        node.stop().await.unwrap();
    }
}

/// As a UUID: it accepts only bytes of one length.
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
