//! Interrupts the operations that change a store's leader, voters or data, on each node and at each step.
//!
//! A run without faults lists the *steps*: the instants at which a node runs during the operation. An fsync
//! takes a tick, so they include each write to a disk and each message. The same random seed then repeats the
//! run up to a step, where that node is interrupted.
//!
//! By default the tests sample the cases. `DEVTS_SIM_RUNS` sets how many, up to all of them.

use super::{Shape, supervise};
use devts::Result;
use devts::sim::host::{Mode, What};
use devts::sim::{Fault, MachineId, Settings, SimCluster, World};
use devts_fixtures::store::recovery::wait_until_all_work;
use devts_fixtures::store::trail::Trail;
use devts_fixtures::{Operate, SECOND, logs, wait_while};
use devts_nodes::backup::Backups;
use devts_store::__private::attempt;
use devts_store::{Store, StoreHandle};
use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use std::collections::BTreeSet;
use std::future::pending;
use std::ops::{Range, RangeInclusive};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// The number of cases that are sampled for each shape.
const SAMPLE: usize = 12;
/// The bytes per second at which a simulated fsync takes a millisecond.
const DISK_SPEED: u64 = 4096 * 1000;
/// The latency to the spares in a [`Operation::JointHandover`], and enough writes for its duration.
const FAR: Duration = Duration::from_millis(20);
const WRITES: u32 = 300;
/// The command that precedes the operation, and one that a restore undoes.
const KEPT: (u64, u64) = (1, 1);
const UNDONE: (u64, u64) = (2, 1);

type Cluster = SimCluster<Store<Trail>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    FirstStart,
    /// The leader stops gracefully.
    Handover,
    /// All voters stop together, as soon as their successors have started. The leader takes writes meanwhile,
    /// and the successors are far away, so the logs differ.
    JointHandover,
    Move,
    Restore,
}

#[derive(Clone, Copy, Debug)]
enum Interruption {
    Kill,
    PowerLoss,
    /// A power loss that also destroys what the node has just sent.
    LossInTransit,
    /// The links stall, and resume before the node is removed from the view.
    Stall,
    Partition,
}

/// Their number is prime, so a stride that is no multiple of it samples them all.
const INTERRUPTIONS: [Interruption; 5] = [
    Interruption::Kill,
    Interruption::PowerLoss,
    Interruption::LossInTransit,
    Interruption::Stall,
    Interruption::Partition,
];

#[derive(Clone, Copy, Debug)]
struct Case {
    at: Duration,
    node: usize,
    interruption: Interruption,
}

impl Case {
    async fn inject(self, cluster: &Cluster) -> Result {
        let world = cluster.world();
        world.sleep(self.at - world.now()).await;
        let node = MachineId(self.node);
        let (fault, seconds) = match self.interruption {
            Interruption::Kill => (Fault::kill(node), 1),
            Interruption::PowerLoss => (Fault::power_off(node), 4),
            Interruption::LossInTransit => {
                let mut others = (0..cluster.len()).map(MachineId).filter(|other| *other != node);
                others.try_for_each(|other| cluster.apply(&Fault::reset(node, other)))?;
                (Fault::power_off(node), 4)
            }
            Interruption::Stall if cluster.len() > 1 => (Fault::isolate(node, cluster.len()), 3),
            Interruption::Partition if cluster.len() > 1 => (Fault::isolate(node, cluster.len()), 30),
            Interruption::Stall | Interruption::Partition => return Ok(()),
        };
        cluster.apply(&fault)?;
        world.sleep(seconds * SECOND).await;
        cluster.heal();
        Ok(())
    }
}

fn store(cluster: &Cluster, index: usize) -> StoreHandle<Trail> {
    cluster.handle(index).into()
}

/// Starts the voters, with the first as their leader, and then the other nodes.
async fn prepare(cluster: &Cluster, shape: Shape) -> Result {
    let world = cluster.world();
    cluster.start_together(0..shape.voters, 4 * SECOND).await;
    store(cluster, 0).apply(KEPT).await?;
    store(cluster, 0).take_leadership().await?;
    (shape.voters..shape.nodes()).try_for_each(|index| cluster.start(index))?;
    world.sleep(2 * SECOND).await;
    Ok(())
}

/// Runs the operation beside `fault`, and returns when it started and ended.
async fn interrupt<T>(
    world: &World,
    operation: impl Future<Output = T>,
    fault: impl Future<Output = Result>,
) -> Result<(T, RangeInclusive<Duration>)> {
    let started = world.now();
    let (outcome, injected) = join(async { (operation.await, started..=world.now()) }, fault).await;
    injected.map(|()| outcome)
}

/// A surplus node that was down at the start of a restore returns superseded. Its log then tells the operator
/// to restart it without its directory.
async fn reset_unrestored_nodes(cluster: &Cluster) -> Result {
    for index in 0..cluster.len() {
        let has_logged =
            |text| logs::lines(text).iter().any(|line| line.contains(&format!("node n{}:", index + 1)));
        if !has_logged("replacing this node's replica") {
            cluster.world().sleep(10 * SECOND).await;
            if has_logged("restart this instance without its store's directory") {
                cluster.apply(&Fault::kill(MachineId(index)))?;
                let disk = cluster.machine(index).expect("the host exists").disk();
                disk.list().iter().try_for_each(|name| disk.remove(name))?;
                cluster.start(index)?;
            }
        }
    }
    Ok(())
}

/// Returns before a store with two voters can promote a spare to have three.
async fn start_far_spares(cluster: &Cluster, shape: Shape) -> Result {
    let spares = shape.voters..shape.nodes();
    let ids = |nodes: Range<usize>| Vec::from_iter(nodes.map(MachineId));
    cluster.apply(&Fault::slow(ids(0..shape.voters), ids(spares.clone()), FAR))?;
    spares.clone().try_for_each(|index| cluster.start(index))?;
    wait_while(cluster.world(), FAR, || spares.clone().any(|index| cluster.node(index).is_none())).await;
    Ok(())
}

/// Stops the first nodes together, while the leader takes a write every few milliseconds.
async fn stop_under_load(cluster: &Cluster, stopping: usize) {
    let leader = store(cluster, 0);
    let write = async |number| {
        cluster.world().sleep(number * FAR / 4).await;
        _ = leader.put("load", "").await;
    };
    let load = join_all((0..WRITES).map(write)).then(|_| pending());
    let stops = (0..stopping).map(|index| store(cluster, index)).map(async |store| store.node().stop().await);
    attempt::first(join_all(stops).map(drop), load).await;
}

/// Performs the operation, as an operator would who repeats it only if it has failed.
async fn perform(
    operation: Operation,
    shape: Shape,
    cluster: &Cluster,
    fault: impl Future<Output = Result>,
) -> Result<RangeInclusive<Duration>> {
    let world = cluster.world();
    let period = match operation {
        Operation::FirstStart => {
            (0..cluster.len()).try_for_each(|index| cluster.start(index))?;
            interrupt(world, wait_until_all_work(cluster), fault).await?.1
        }
        Operation::Handover => {
            let (_, period) = interrupt(world, store(cluster, 0).node().stop(), fault).await?;
            cluster.apply(&Fault::kill(MachineId(0)))?;
            cluster.start(0)?;
            period
        }
        Operation::JointHandover => {
            start_far_spares(cluster, shape).await?;
            let (_, period) = interrupt(world, stop_under_load(cluster, shape.voters), fault).await?;
            for index in 0..shape.voters {
                cluster.apply(&Fault::kill(MachineId(index)))?;
                cluster.start(index)?;
            }
            // The leader waits this long for further stops, before it moves a vote.
            *period.start() + SECOND / 2..=*period.end()
        }
        Operation::Move => interrupt(world, store(cluster, 1).take_leadership(), fault).await?.1,
        Operation::Restore => {
            let backups = || Backups::new(store(cluster, 0).node());
            let backup = backups().take().await?;
            store(cluster, 0).apply(UNDONE).await?;
            let first = store(cluster, 0);
            let client = backups();
            // The call runs outside of the hosts, so it would outlive a crash of the node whose timers it
            // uses.
            let is_restored = attempt::first(
                client.replace(&backup).map(|outcome| outcome.is_ok()),
                first.node().stopped().map(|_| false),
            );
            let (is_restored, period) = interrupt(world, is_restored, fault).await?;
            if !is_restored {
                cluster.settled(90 * SECOND).await.expect("the nodes find each other again");
                backups().replace(&backup).await?;
            }
            reset_unrestored_nodes(cluster).await?;
            period
        }
    };
    Ok(period)
}

/// Runs the operation and checks that the store recovers. Without a case, returns the steps.
fn run(operation: Operation, shape: Shape, case: Option<Case>) -> BTreeSet<(Duration, usize)> {
    logs::capture();
    let mut settings = Settings::default();
    settings.limit = 600 * SECOND;
    let world = World::with(1, settings, if case.is_none() { Mode::keep() } else { Mode::Hash });
    let cluster = SimCluster::new(&world, shape.nodes(), move |place| {
        place.disk().set_speed(Some(DISK_SPEED));
        shape.join(place, |store| store)
    });
    supervise(&cluster);
    let scenario = async {
        match operation {
            Operation::FirstStart => {}
            Operation::JointHandover => prepare(&cluster, Shape::voters(shape.voters)).await?,
            Operation::Handover | Operation::Move | Operation::Restore => prepare(&cluster, shape).await?,
        }
        let fault = async {
            let Some(case) = case else { return Ok(()) };
            case.inject(&cluster).await
        };
        let period = perform(operation, shape, &cluster, fault).await?;
        wait_until_all_work(&cluster).await?;
        for index in 0..cluster.len() {
            let trail = store(&cluster, index).read(|trail| Vec::from_iter(trail.0.clone())).await?;
            assert_eq!(trail, Vec::from_iter((operation != Operation::FirstStart).then_some(KEPT)));
        }
        Result::Ok(period)
    };
    let outcome = world.block_on(scenario).unwrap_or_else(|stuck| Err(stuck.into()));
    let period = outcome.unwrap_or_else(|error| {
        panic!("{case:?}: {error}\n{}", logs::lines("")[..logs::count("").min(30)].join("\n"))
    });
    assert!(cluster.broken().is_none(), "{:?}", cluster.broken());
    assert_eq!(world.take_panics(), []);
    (0..cluster.len()).for_each(|index| cluster.apply(&Fault::kill(MachineId(index))).unwrap());
    world.trace(|trace| {
        let steps = trace.lines().filter_map(|line| match line.what {
            What::Poll { machine, .. } => Some((Duration::from_nanos(line.at), usize::from(machine))),
            _ => None,
        });
        steps.filter(|(at, node)| period.contains(at) && *node < shape.nodes()).collect()
    })
}

#[expect(clippy::disallowed_methods, reason = "the variable configures a test, not a node")]
fn check(operation: Operation, shapes: &[Shape]) {
    let sample = std::env::var("DEVTS_SIM_RUNS").map_or(SAMPLE, |runs| runs.parse().unwrap());
    let mut failed = Vec::new();
    for shape in shapes {
        let cases = run(operation, *shape, None)
            .into_iter()
            .flat_map(|(at, node)| INTERRUPTIONS.map(|interruption| Case { at, node, interruption }));
        let cases = Vec::from_iter(cases);
        assert!(cases.len() > SAMPLE, "too little coverage: {shape:?} has only {} cases", cases.len());
        let alternates = |stride: &usize| !stride.is_multiple_of(INTERRUPTIONS.len());
        let stride = (cases.len() / sample..).find(alternates).unwrap();
        eprintln!("{operation:?} of {shape:?}: {} of {} cases", cases.len().div_ceil(stride), cases.len());
        let fails =
            |case: &Case| catch_unwind(AssertUnwindSafe(|| run(operation, *shape, Some(*case)))).is_err();
        let failures = cases.into_iter().step_by(stride).filter(fails);
        failed.extend(failures.map(|case| format!("{shape:?} {case:?}")));
    }
    assert!(failed.is_empty(), "{} cases have failed:\n{}", failed.len(), failed.join("\n"));
}

const fn with_spare(voters: usize) -> Shape {
    Shape { spares: 1, ..Shape::voters(voters) }
}

#[test]
#[ignore = "slow"]
fn first_start_survives_an_interruption_at_any_step() {
    let guarded = |node| Shape { non_voters: 1, bootstrapper: Some(node), ..Shape::voters(2) };
    check(Operation::FirstStart, &[Shape::voters(1), guarded(0), guarded(1), Shape::voters(3)]);
}

#[test]
#[ignore = "slow"]
fn handover_survives_an_interruption_at_any_step() {
    check(Operation::Handover, &[with_spare(1), with_spare(2), with_spare(3)]);
}

#[test]
#[ignore = "slow"]
fn joint_handover_under_load_survives_an_interruption_at_any_step() {
    check(Operation::JointHandover, &[2, 3].map(|voters| Shape { spares: voters, ..Shape::voters(voters) }));
}

#[test]
#[ignore = "slow"]
fn move_of_the_leadership_survives_an_interruption_at_any_step() {
    check(Operation::Move, &[Shape::voters(2), with_spare(3), Shape::voters(5)]);
}

#[test]
#[ignore = "slow"]
fn restore_survives_an_interruption_at_any_step() {
    check(Operation::Restore, &[Shape::voters(1), Shape::voters(2), with_spare(3)]);
}
