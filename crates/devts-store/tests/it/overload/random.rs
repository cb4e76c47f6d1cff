//! Slow disks, slow engines and rushes at random, among the usual faults.

use bytes::Bytes;
use devts::errors::JoinError;
use devts::sim::{Faults, Place, Run, Shared, Sim, seeds};
use devts::{Builder, Result};
use devts_fixtures::SECOND;
use devts_fixtures::disks::set_sync_time;
use devts_fixtures::load::Outcome;
use devts_fixtures::store::ledger::{COSTLY, Hook, Ledger};
use devts_fixtures::store::recovery::wait_until_all_work;
use devts_fixtures::store::workload::outcome;
use devts_store::{OnDisk, Store, StoreHandle, status};
use futures_util::future::{join3, select};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

type Node = Store<OnDisk<Ledger>>;

/// The fsyncs of 2 ms that a command costs on a healthy engine, which then applies about 12 a second.
const COST: u64 = 40;

/// What the test knows about the nodes and their callers.
#[derive(Clone, Default)]
struct Site {
    costs: Shared<BTreeMap<usize, u64>>,
    /// The entries of each node's latest process.
    entries: Shared<BTreeMap<usize, Shared<Vec<Bytes>>>>,
    outcomes: Shared<BTreeMap<Bytes, Outcome>>,
    /// The greatest number of entries that a completed call has seen.
    seen: Shared<usize>,
}

impl Site {
    fn join(&self, place: &Place) -> Builder<Node> {
        let directory = |name: &str| place.runtime().disk(name.as_ref()).unwrap();
        let index = place.node();
        let ledger = Ledger::open(directory("engine")).unwrap();
        let file = directory("engine").open("busy").unwrap();
        let costs = self.costs.clone();
        let hook: Hook = Arc::new(move |method| {
            let cost = costs.with(|costs| costs.get(&index).copied()).unwrap_or(COST);
            Ok((0..cost).filter(|_| method == COSTLY).try_for_each(|_| file.sync())?)
        });
        ledger.hook.with(|slot| *slot = Some(hook));
        self.entries.with(|entries| entries.insert(index, ledger.entries.clone()));
        devts::join(place.seeds(), Store::on(directory("store")).disk_machine(ledger)).expect(3)
    }

    fn entries_of(&self, index: usize) -> Shared<Vec<Bytes>> {
        self.entries.with(|entries| entries[&index].clone())
    }

    fn note_seen(&self, count: usize) {
        self.seen.with(|seen| *seen = count.max(*seen));
    }

    async fn write(&self, store: &StoreHandle<OnDisk<Ledger>>, id: u64) {
        let entry = Bytes::from(format!("{COSTLY} {id:x}"));
        self.outcomes.with(|outcomes| outcomes.insert(entry.clone(), Outcome::Unknown));
        let result = store.apply(entry.clone()).await.inspect(|count| self.note_seen(*count));
        self.outcomes.with(|outcomes| outcomes.insert(entry, outcome(result)));
    }

    async fn read(&self, store: &StoreHandle<OnDisk<Ledger>>, index: usize) {
        let entries = self.entries_of(index);
        let seen = self.seen.get();
        if store.barrier().await.is_ok() {
            let count = entries.with(|entries| entries.len());
            assert!(count >= seen, "stale read: n{} has {count} of {seen} entries", index + 1);
            self.note_seen(count);
        }
    }

    async fn call(&self, run: &Run<Node>) {
        let index = run.below(run.len() as u64) as usize;
        let Some(store) = run.node(index).map(StoreHandle::from) else { return };
        let store = store.within(4 * SECOND);
        match run.below(8) {
            0 | 1 => self.read(&store, index).await,
            2 => _ = store.put("key", "value").await,
            _ => self.write(&store, run.random()).await,
        }
    }

    /// Alternates between a light load and rushes of two and ten times the capacity.
    async fn load(&self, run: &Run<Node>) {
        while !run.is_over() {
            let rate = [5, 5, 5, 5, 40, 200][run.below(6) as usize];
            for _ in 0..10 * rate {
                let site = self.clone();
                let caller = run.clone();
                run.cluster().world().spawn(async move {
                    // The calls of a process that is killed never return.
                    select(pin!(site.call(&caller)), pin!(caller.sleep(20 * SECOND))).await;
                });
                run.sleep(SECOND / rate).await;
            }
        }
        run.sleep(20 * SECOND).await;
    }

    /// Slows down the disk or the engine of one node after another.
    async fn slow_down(&self, run: &Run<Node>) {
        while !run.is_over() {
            let index = run.below(run.len() as u64) as usize;
            let host = run.cluster().world().at(index).unwrap();
            let (millis, cost) = [(2, COST), (2, 2 * COST), (2, 4 * COST), (30, 1), (200, 0), (3000, 0)]
                [run.below(6) as usize];
            set_sync_time(&host, millis);
            self.costs.with(|costs| costs.insert(index, cost));
            run.sleep(SECOND * (1 + run.below(25) as u32)).await;
            set_sync_time(&host, 2);
            self.costs.with(|costs| costs.remove(&index));
        }
    }

    /// Each acknowledged command is applied once, no refused one is, and all nodes return to their duties.
    async fn verify(&self, run: &Run<Node>) -> Result {
        wait_until_all_work(run.cluster()).await?;
        for index in 0..run.len() {
            // A batch keeps the cost that its commands had when it started, which can outlast the faults.
            StoreHandle::from(run.node(index).unwrap()).within(600 * SECOND).barrier().await?;
            let mut outcomes = self.outcomes.get();
            for entry in self.entries_of(index).get() {
                let outcome = outcomes.remove(&entry);
                assert!(
                    matches!(outcome, Some(Outcome::Served | Outcome::Unknown)),
                    "{entry:?}: {outcome:?}"
                );
            }
            assert_eq!(outcomes.iter().find(|(_, outcome)| **outcome == Outcome::Served), None);
        }
        let deadline = run.now() + 150 * SECOND;
        while let Some(problem) = any_problem(run).await {
            assert!(run.now() < deadline, "{problem}");
            run.sleep(SECOND).await;
        }
        Ok(())
    }
}

async fn any_problem(run: &Run<Node>) -> Option<String> {
    status(&run.node(0).unwrap()).await.into_iter().find_map(|(_, status)| match status {
        Ok(status) => status.availability?.problem,
        Err(error) => Some(error.to_string()),
    })
}

#[test]
#[ignore = "slow"]
fn store_stays_linearizable_and_recovers_from_slow_nodes_and_rushes() {
    seeds(6).check(|sim: &mut Sim<Node>| {
        let site = Site::default();
        let starter = site.clone();
        let nodes = 3 + sim.random() as usize % 2;
        let run = sim.joining(nodes, move |place| starter.join(place));
        run.cluster().restart_if(|_, error| {
            // An engine whose disk fails stops its node.
            let is_of_disk = format!("{error:?}").contains("simulated");
            assert!(is_of_disk || error.downcast_ref().is_some_and(JoinError::is_retryable), "{error:?}");
            true
        });
        sim.faults(Faults::all().every(10 * SECOND));
        sim.only_delivery(); // the workload has the assertions
        sim.lasting(40 * SECOND);
        sim.settling(900 * SECOND);
        sim.workload(async move |run: Run<Node>| {
            (0..nodes).for_each(|index| set_sync_time(&run.cluster().world().at(index).unwrap(), 2));
            join3(site.load(&run), site.slow_down(&run), site.slow_down(&run)).await;
            site.verify(&run).await
        });
    });
}
