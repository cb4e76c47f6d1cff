//! Tests faults that scenario scripts cannot express: corrupted bytes, connections from clients that are not
//! nodes, and unknown events.

use crate::common::tap::{Listening, Tap};
use devts::errors::RequestError;
use devts::handlers::Rejected;
use devts::membership::PeerEvent;
use devts::rt::{BoxFuture, Runtime, Stream, Transport};
use devts::{Builder, Context, Event, Node, NodeHandle, NodeId};
use devts_fixtures::forward;
use devts_sim::{Fault, Machine, MachineId, Rng, World};
use futures_util::{AsyncReadExt, AsyncWriteExt};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const MS: Duration = Duration::from_millis(1);
const S: Duration = Duration::from_secs(1);
const PORT: u16 = 4000;

// ---- the nodes --------------------------------------------------------------------------------------------

#[derive(Serialize, Deserialize, Event)]
#[event("test.note")]
struct Note(u64);

#[derive(Serialize, Deserialize, Event)]
#[event("test.unknown", reply = u64)]
struct Unknown(u64);

/// A node that records the notes, failures and rejections that it receives.
#[derive(Default)]
struct Receiver {
    received: BTreeMap<u64, Vec<u64>>,
    failed: Vec<NodeId>,
    rejected: Vec<String>,
}

#[devts::node("receiver")]
impl Node for Receiver {
    #[on]
    fn note(&mut self, Note(number): Note, cx: &mut Context<Self>) {
        self.received.entry(cx.from().get()).or_default().push(number);
    }

    async fn peer(&mut self, event: PeerEvent, _: &mut Context<Self>) {
        if let PeerEvent::Failed(member) = event {
            self.failed.push(member.id);
        }
    }

    async fn rejected(&mut self, rejected: Rejected, _: &mut Context<Self>) {
        self.rejected.push(rejected.to_string());
    }
}

fn place<N: Node>(machine: &Machine, node: N, seeds: &[&str]) -> Builder<N> {
    let seeds: Vec<String> = seeds.iter().map(|name| format!("{name}:{PORT}")).collect();
    let id = NodeId::new(machine.id().0 as u64 + 1).unwrap();
    devts::join(seeds, node).runtime(machine.clone()).node_id(id).bind(format!("{}:{PORT}", machine.ip()))
}

async fn receivers(world: &World, count: usize) -> Vec<NodeHandle<Receiver>> {
    let mut nodes = Vec::new();
    for number in 1..=count {
        let machine = world.machine(&format!("n{number}"));
        let seeds: &[&str] = if number == 1 { &[] } else { &["n1"] };
        nodes.push(place(&machine, Receiver::default(), seeds).await.unwrap());
    }
    nodes
}

/// Polls until the condition holds, and panics if that takes longer than `bound` in virtual time.
async fn until<F: Future<Output = bool>>(
    world: &World,
    bound: Duration,
    what: &str,
    mut holds: impl FnMut() -> F,
) {
    let late = world.now() + bound;
    while !holds().await {
        assert!(world.now() < late, "timed out after {bound:?} waiting until {what}");
        world.sleep(20 * MS).await;
    }
}

/// Waits until each node has received the notes of all others, once and in order.
async fn all_received(world: &World, nodes: &[NodeHandle<Receiver>], numbers: u64) {
    for node in nodes {
        for from in nodes.iter().filter(|other| other.id() != node.id()) {
            let from = from.id().get();
            let received =
                async || node.with(move |node, _| node.received.get(&from).cloned()).await.unwrap();
            until(world, 30 * S, "every note arrives", async || {
                received().await.is_some_and(|received| received.len() as u64 >= numbers)
            })
            .await;
            assert!(
                received().await.unwrap().into_iter().eq(0..numbers),
                "node {} did not receive the notes of node {from} exactly once and in order",
                node.id()
            );
        }
    }
}

async fn assert_no_member_failed(nodes: &[NodeHandle<Receiver>]) {
    for node in nodes {
        assert_eq!(node.with(|node, _| node.failed.clone()).await.unwrap(), []);
    }
}

/// Runs a test with three different random seeds.
fn in_worlds<F: Future<Output = ()>>(test: impl Fn(World) -> F) {
    for seed in 1..=3 {
        let world = World::new(seed);
        world.block_on(test(world.clone())).unwrap();
        assert_eq!(world.take_panics(), []);
    }
}

// ---- corrupted bytes --------------------------------------------------------------------------------------

/// A transport that occasionally flips a bit in the received data.
#[derive(Clone, Debug)]
struct Damaging {
    inner: Arc<dyn Transport>,
    damage: Arc<Mutex<Damage>>,
}

#[derive(Debug)]
struct Damage {
    rng: Rng,
    /// The number of bytes before the next flipped bit.
    left: u64,
    flipped: u64,
}

impl Damage {
    fn pass(&mut self, bytes: &mut [u8]) {
        if let Some(byte) = usize::try_from(self.left).ok().and_then(|left| bytes.get_mut(left)) {
            *byte ^= 1 << self.rng.below(8);
            self.flipped += 1;
            self.left = self.rng.below(8000);
        } else {
            self.left -= bytes.len() as u64;
        }
    }
}

impl Damaging {
    fn new(inner: Arc<dyn Transport>, seed: u64) -> Damaging {
        let damage = Damage { rng: Rng::new(seed), left: 500, flipped: 0 };
        Damaging { inner, damage: Arc::new(Mutex::new(damage)) }
    }
}

impl Tap for Damaging {
    fn after_read(&mut self, bytes: &mut [u8]) {
        self.damage.lock().unwrap().pass(bytes);
    }
}

impl Transport for Damaging {
    forward!(inner: resolve);

    fn listen(&self, address: SocketAddr) -> Listening {
        self.on_listener(self.inner.listen(address))
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let this = self.clone();
        let connecting = self.inner.connect(address);
        Box::pin(async move { Ok(this.on_stream(connecting.await?)) })
    }
}

/// n2 receives a flipped bit every few kilobytes. Each flip closes a link, but no event is corrupted or lost,
/// and no member is declared failed.
#[test]
#[ignore = "slow"]
fn bit_flips_corrupt_no_event_and_cause_no_member_failure() {
    in_worlds(async |world| {
        let mut nodes = receivers(&world, 1).await;
        let machine = world.machine("n2");
        let damaging = Damaging::new(machine.transport(), world.random());
        nodes.push(place(&machine, Receiver::default(), &["n1"]).transport(damaging.clone()).await.unwrap());
        nodes.push(place(&world.machine("n3"), Receiver::default(), &["n1"]).await.unwrap());
        until(&world, 5 * S, "all are members", async || nodes.iter().all(|node| node.view().len() == 3))
            .await;
        for node in &nodes {
            // If n2's link broke during its join, it joined again and the other nodes saw its first
            // incarnation fail. Ignore those failures.
            node.with(|node, _| node.failed.clear()).await.unwrap();
        }
        for number in 0..3000 {
            for node in &nodes {
                node.emit(Note(number)).await.unwrap();
            }
            world.sleep(20 * MS).await;
        }
        all_received(&world, &nodes, 3000).await;
        assert_no_member_failed(&nodes).await;
        let flipped = damaging.damage.lock().unwrap().flipped;
        assert!(flipped > 20, "{flipped} bits were flipped");
    });
}

// ---- silent connections -----------------------------------------------------------------------------------

/// Repeatedly opens a connection that sends nothing, or one byte per second, and records how long the node
/// keeps it open.
async fn silent(machine: Machine, to: SocketAddr, trickle: bool, held: Arc<Mutex<Vec<Duration>>>) {
    loop {
        let Ok(mut stream) = machine.transport().connect(to).await else {
            machine.sleep(100 * MS).await;
            continue;
        };
        let since = machine.now();
        let mut byte = [0];
        loop {
            let pause = machine.sleep(S);
            let read = stream.read(&mut byte);
            match futures_util::future::select(read, pause).await {
                futures_util::future::Either::Left((Ok(0) | Err(_), _)) => break,
                futures_util::future::Either::Left(_) => {}
                futures_util::future::Either::Right(_) if trickle => {
                    if stream.write_all(&[0]).await.is_err() {
                        break;
                    }
                }
                futures_util::future::Either::Right(_) => {}
            }
        }
        held.lock().unwrap().push(machine.now() - since);
        machine.sleep(100 * MS).await;
    }
}

/// 320 connections from 20 addresses send nothing, or one byte per second. Each must be closed after 5 s, and
/// a new member must be able to join in the meantime.
#[test]
fn silent_connections_are_closed_after_five_seconds() {
    in_worlds(|world| connect_silently(world, 20));
}

/// Opens more silent connections than the node's limit of 1 024.
#[test]
#[ignore = "slow"]
fn a_thousand_silent_connections_do_not_prevent_a_join() {
    in_worlds(|world| connect_silently(world, 70));
}

async fn connect_silently(world: World, clients: usize) {
    let mut nodes = receivers(&world, 3).await;
    let held = Arc::default();
    for number in 0..clients {
        let client = world.machine(&format!("client{number}"));
        for connection in 0..16 {
            let silent = silent(client.clone(), nodes[0].address(), connection % 2 == 1, Arc::clone(&held));
            client.spawn(Box::pin(silent));
        }
    }
    world.sleep(8 * S).await;
    let late = place(&world.machine("late"), Receiver::default(), &["n1"]).must_join().timeout(5 * S);
    nodes.push(late.await.unwrap());
    let all = nodes.len();
    until(&world, 5 * S, "all nodes have the new member", async || {
        nodes.iter().all(|node| node.view().len() == all)
    })
    .await;
    for number in 0..200 {
        for node in &nodes {
            node.emit(Note(number)).await.unwrap();
        }
        world.sleep(50 * MS).await;
    }
    all_received(&world, &nodes, 200).await;
    assert_no_member_failed(&nodes).await;
    let held = held.lock().unwrap();
    let longest = held.iter().max().unwrap();
    assert!(held.len() > 16 * clients, "{} connections were closed", held.len());
    assert!(*longest <= 5 * S + 100 * MS, "a connection stayed open for {longest:?}");
}

// ---- clocks -----------------------------------------------------------------------------------------------

/// One clock runs 1 % fast and another 1 % slow for an hour, and no member is suspected.
#[test]
#[ignore = "slow"]
fn clock_drift_causes_no_suspicion() {
    in_worlds(async |world| {
        let nodes = receivers(&world, 3).await;
        for (node, per_mille) in [(MachineId(1), 10), (MachineId(2), -10)] {
            world.apply(&Fault::ClockRate { node, per_mille }).unwrap();
        }
        world.sleep(3600 * S).await;
        for (node, other) in nodes.iter().flat_map(|node| nodes.iter().map(move |other| (node, other))) {
            let why = node.why(other.id()).await.unwrap().to_string();
            assert!(!why.contains("suspected") && !why.contains("down"), "{why}");
        }
        assert_no_member_failed(&nodes).await;
    });
}

// ---- unknown events ---------------------------------------------------------------------------------------

/// A node that emits events for which its peers have no handler.
struct UnknownEmitter;

#[devts::node("emitter")]
impl Node for UnknownEmitter {}

/// A request without a handler fails with an error. Unknown events are counted and reported once to the
/// receiver, and the link stays open for known events.
#[test]
fn events_without_a_handler_are_reported_once_and_keep_the_link_open() {
    in_worlds(async |world| {
        let nodes = receivers(&world, 2).await;
        let emitter = place(&world.machine("n3"), UnknownEmitter, &["n1"]).await.unwrap();
        until(&world, 5 * S, "all are members", async || nodes.iter().all(|node| node.view().len() == 3))
            .await;
        let links = nodes[0].counted().engine.links_up;
        for number in 0..100 {
            emitter.emit(Unknown(number)).await.unwrap();
            emitter.emit(Note(number)).await.unwrap();
        }
        let answer = emitter.request(nodes[0].id(), Unknown(0)).await;
        assert!(matches!(answer, Err(RequestError::NoHandler { .. })), "{answer:?}");
        for node in &nodes {
            let from = emitter.id().get();
            let received =
                async || node.with(move |node, _| node.received.get(&from).cloned()).await.unwrap();
            until(&world, 5 * S, "notes arrive", async || {
                received().await.is_some_and(|received| received.len() == 100)
            })
            .await;
            assert!(received().await.unwrap().into_iter().eq(0..100));
            let rejected = node.with(|node, _| node.rejected.clone()).await.unwrap();
            assert!(rejected.len() == 1 && rejected[0].contains("`test.unknown`"), "{rejected:?}");
            assert!(node.counted().unknown >= 100);
        }
        assert_eq!(nodes[0].counted().engine.links_up, links);
        assert_no_member_failed(&nodes).await;
    });
}
