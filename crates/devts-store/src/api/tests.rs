//! Tests that need private messages or records: lost responses, and data written by an earlier release.

use super::handle::StoreHandle;
use super::node::Store;
use crate::machine::check::Check;
use crate::machine::envelope::Envelope;
use crate::machine::{At, Machine};
use crate::server::proposals::commands::CommandBatch;
use crate::storage::proposal::{Command, Proposal};
use crate::storage::record::{Configuration, DurableState, Entry, Record};
use devts::Context;
use devts::data::{Identity, Journal, Owner};
use devts::sim::{Fault, Faults, MachineId, Run, Shared, Sim, block_on, seeds};
use devts::toolkit::to_cbor;
use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// The command that is delivered after its term has ended.
const LATE: u64 = 1_000_000;

/// Counts how often each command has been applied.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Counts(BTreeMap<u64, u32>);

impl Machine for Counts {
    const NAME: &'static str = "counts";
    type Command = u64;
    type Reply = u32;

    fn apply(&mut self, command: u64, _at: &mut At) -> u32 {
        let count = self.0.entry(command).or_default();
        *count += 1;
        *count
    }
}

fn on(run: &Run<Store<Counts>>, at: usize) -> StoreHandle<Counts> {
    StoreHandle::from(run.node(at).expect("the node is running"))
}

/// Waits for a leader, and returns its node index and its term.
async fn leader(run: &Run<Store<Counts>>) -> (usize, u64) {
    loop {
        for at in 0..run.len() {
            let Some(node) = run.node(at) else { continue };
            let status =
                |store: &mut Store<Counts>, cx: &mut Context<Store<Counts>>| store.server().status(cx);
            match node.with(status).await {
                Ok(status) if status.leads => return (at, status.term),
                _ => run.sleep(SECOND / 10).await,
            }
        }
    }
}

/// Drops all traffic from the leader to the caller's node, then kills the leader. The disks are slow, so by
/// then the third node has only some of the commands. Finally delivers a delayed command from the old term to
/// the new leader.
///
/// Returns the number of callers that received a reply.
async fn lose_answers(run: &Run<Store<Counts>>, round: u64) -> devts::Result<usize> {
    let (at, term) = leader(run).await;
    let caller = (at + 1) % 3;
    let link = [at, (at + 1) % 3].map(MachineId);
    let store = on(run, caller);
    run.apply(&Fault::one_way(link[0], link[1]))?;
    let fail = async {
        run.sleep(Duration::from_millis(20 + run.below(100))).await;
        run.kill(at);
    };
    let commands = (0..10).map(|number| store.apply(10 * round + number));
    let (replies, ()) = join(join_all(commands), fail).await;
    run.apply(&Fault::Heal)?;
    let (next, _) = leader(run).await;
    let command = to_cbor(&LATE).expect("a number always encodes").into();
    let late = Envelope { id: run.random(), time: Duration::ZERO, command: Some(command) }.encode();
    let node = run.node(next).expect("the node is running");
    node.request(node.id(), CommandBatch { term, values: vec![late] }).await?;
    run.start(at);
    run.sleep(2 * SECOND).await;
    Ok(replies.iter().filter(|reply| reply.is_ok()).count())
}

#[test]
fn command_is_applied_once_when_its_response_is_lost() {
    seeds(2).check(|sim: &mut Sim<Store<Counts>>| {
        let check = Check::<Counts>::default();
        let ends = Shared::<bool>::default();
        let seen = check.clone();
        let is_over = ends.clone();
        sim.joining(3, move |place| {
            place.disk().set_speed(Some(4096 * 50)); // an fsync takes 20 ms
            let disk = place.runtime().disk(Path::new("store")).expect("simulated disks always open");
            devts::join(place.seeds(), Store::on(disk).machine::<Counts>().check(&seen)).expect(3)
        });
        sim.faults(Faults::none());
        sim.lasting(150 * SECOND);
        sim.always("the counts are linearizable", move || check.verdict());
        sim.eventually("the workload has completed", Duration::ZERO, move || is_over.get());
        sim.workload(async move |run: Run<Store<Counts>>| {
            let mut replies = 0;
            for round in 0..8 {
                replies += lose_answers(&run, round).await?;
            }
            assert!(replies > 40, "only {replies} of 80 callers received a reply");
            let counts = on(&run, 0).read(|counts| counts.0.clone()).await?;
            assert!(counts.values().all(|count| *count == 1), "a command was applied twice: {counts:?}");
            assert!(!counts.contains_key(&LATE), "a command from an earlier term was applied");
            ends.set(true);
            Ok(())
        });
    });
}

/// A sum that starts at `START`.
#[derive(Serialize, Deserialize)]
struct Sum<const START: u64>(u64);

impl<const START: u64> Default for Sum<START> {
    fn default() -> Self {
        Sum(START)
    }
}

impl<const START: u64> Machine for Sum<START> {
    const NAME: &'static str = "sum";
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, amount: u64, _at: &mut At) {
        self.0 += amount;
    }
}

/// Writes a single-node journal with the commands 1 and 2, in the format of a release that did not store the
/// initial state.
fn write_journal_without_initial_state(disk: std::sync::Arc<dyn devts::rt::Disk>) -> devts::Result {
    const DISK: u64 = 7;
    let owner = Owner { cluster: String::new(), kind: "raft-store/sum".into(), node: None };
    let identity = Identity { node: devts::NodeId::new(1).expect("the id is not zero"), disk: DISK };
    let (mut journal, _) = Journal::open(disk, &owner, identity)?;
    let add = |amount: u64| -> devts::Result<Entry> {
        let sent = Envelope { id: amount, time: Duration::ZERO, command: Some(to_cbor(&amount)?.into()) };
        Ok(Entry::Proposal(Proposal::Command(Command { term: 1, payload: sent.encode() })))
    };
    let voters = Configuration { voters: [DISK].into(), ..Configuration::default() };
    let mut records = Vec::new();
    for record in [
        Record::State(DurableState { founders: [DISK].into(), voters, ..DurableState::default() }),
        Record::Vote { term: 1, vote: Some(DISK) },
        Record::Append { after: 0, entries: vec![Entry::Term(1), add(1)?] },
        Record::Committed { until: 2 },
        Record::Append { after: 2, entries: vec![add(2)?] },
    ] {
        record.add_to(&mut records);
    }
    journal.push(&records);
    Ok(journal.commit()?)
}

#[test]
fn existing_store_keeps_the_default_with_which_it_is_first_opened() {
    let result = block_on(1, async |runtime| {
        let store = |directory: &str| runtime.disk(Path::new(directory)).map(Store::on);
        write_journal_without_initial_state(runtime.disk(Path::new("old"))?)?;
        let node = devts::join((), store("old")?.machine::<Sum<10>>()).expect(1).runtime(runtime.clone());
        node.await?.stop().await?;

        let old =
            devts::join((), store("old")?.machine::<Sum<20>>()).expect(1).runtime(runtime.clone()).await?;
        assert_eq!(StoreHandle::from(old.clone()).read(|sum| sum.0).await?, 13);
        let new = devts::join(old.address(), store("new")?.machine::<Sum<20>>()).expect(1);
        let new = StoreHandle::from(new.runtime(runtime.clone()).await?);
        assert_eq!(new.read(|sum| sum.0).await?, 13);
        devts::Result::Ok(())
    });
    result.expect("the store works");
}
