//! A workload in which all nodes compete for one lease, and the check of its mutual exclusion.

use devts::sim::{Run, Shared, Sim};
use devts::{Member, NodeHandle, Result};
use devts_store::{Store, StoreHandle};
use futures_util::future::select;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

/// Records what the holders of a lease have done, and the first violation of mutual exclusion.
#[derive(Clone, Debug, Default)]
pub(crate) struct Work {
    /// The fencing token of the latest step.
    pub(crate) fence: u64,
    pub(crate) owner: usize,
    /// The nodes that have worked since this set was last cleared.
    pub(crate) owners: BTreeSet<usize>,
    pub(crate) steps: u64,
    /// How often `once` has returned `true` for each number.
    done: BTreeMap<u64, u32>,
    pub(crate) wrong: Option<String>,
}

impl Work {
    fn step(&mut self, owner: usize, fence: u64) {
        if fence < self.fence {
            self.wrong = Some(format!("fencing token {fence} was used after {}", self.fence));
        }
        self.owner = owner;
        self.fence = fence;
        self.steps += 1;
        self.owners.insert(owner);
    }

    fn done(&mut self, number: u64) {
        let times = self.done.entry(number).or_default();
        *times += 1;
        if *times > 1 {
            self.wrong = Some(format!("`once({number})` returned true twice"));
        }
    }
}

async fn step(all: Shared<Work>, owner: usize, fence: u64, clock: NodeHandle<Store>) -> Result {
    loop {
        all.with(|work| work.step(owner, fence));
        clock.sleep(Duration::from_millis(100)).await;
    }
}

/// Calls `begin` for the node at this index, and again after each of its restarts.
pub(crate) async fn on_each_start(run: &Run<Store>, at: usize, begin: impl Fn(NodeHandle<Store>)) -> Result {
    let mut last = None;
    while !run.is_over() {
        run.sleep(Duration::from_millis(100)).await;
        let life = run.node(at).and_then(|node| node.view().member(node.id()).map(Member::life));
        if let Some(node) = run.node(at).filter(|_| life.is_some() && life != last) {
            last = life;
            begin(node);
        }
    }
    Ok(())
}

/// Makes all nodes compete for one lease, and returns the record of their work.
pub(crate) fn all_compete(sim: &mut Sim<Store>, nodes: usize) -> Shared<Work> {
    let all = Shared::<Work>::default();
    for at in 0..nodes {
        let all = all.clone();
        sim.workload(move |run| compete(run, at, all));
    }
    all
}

/// Fails the simulation if two holders work at the same time, or if a `once` number is claimed twice.
pub(crate) fn check_mutual_exclusion(sim: &mut Sim<Store>, all: &Shared<Work>) {
    let all = all.clone();
    sim.always("at most one holder works", move || all.with(|work| work.wrong.clone().map_or(Ok(()), Err)));
}

async fn compete(run: Run<Store>, at: usize, all: Shared<Work>) -> Result {
    on_each_start(&run, at, |node| {
        let all = all.clone();
        let clock = node.clone();
        let run = run.clone();
        StoreHandle::from(node).lease("job").spawn(async move |lease| {
            // A partitioned node blocks in `once`, so the steps run concurrently to show when its work is
            // dropped.
            let steps = pin!(step(all.clone(), at, lease.fence(), clock.clone()));
            let jobs = pin!(async {
                loop {
                    let number = run.now().as_secs() / 3;
                    if lease.once(number).await? {
                        all.with(|work| work.done(number));
                    }
                    clock.sleep(Duration::from_millis(300)).await;
                }
            });
            select(steps, jobs).await.factor_first().0
        });
    })
    .await
}
