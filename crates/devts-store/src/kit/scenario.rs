//! Assembles the simulation: the nodes, the clients, the faults, and one invariant for each rule.

use super::clients::Clients;
use super::engine::Subject;
use super::faults::Injector;
use super::machine::{Checked, Host, NODES, Node, Run, Testbed};
use super::report::{Coverage, Rule};
use super::subscriber::keep_subscribed;
use crate::api::node::Store;
use devts::Result;
use devts::errors::JoinError;
use devts::sim::host::Rng;
use devts::sim::{self, Faults, Sim};
use futures_util::TryFutureExt;
use futures_util::future::{select, try_join, try_join_all};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

pub(super) fn run(seeds: u64, subject: Subject) -> Result<BTreeMap<String, u64>> {
    let subject = Arc::new(subject);
    let coverage = Coverage::default();
    // There is no fault plan to shrink, and a correct engine may order its writes differently in a second
    // run.
    let outcome = sim::seeds(seeds).twice(0).unshrunk().run(|sim| {
        match Testbed::new(subject.clone(), Rng::new(sim.random()), coverage.clone()) {
            Ok(testbed) => define(sim, Arc::new(testbed)),
            // The simulator turns this into the failure that it returns.
            Err(error) => panic!("cannot open and read a new instance of the machine: {error:#}"),
        }
    });
    outcome.map_err(|failure| *failure)?;
    Ok(coverage.0.get())
}

fn define(sim: &mut Sim<Node>, testbed: Arc<Testbed>) {
    let run = add_nodes(sim, testbed.clone());
    supervise(&run, testbed.clone());
    for rule in Rule::ALL {
        let testbed = testbed.clone();
        sim.always(rule.0, move || match testbed.violation.get() {
            Some(violation) if violation.rule == *rule => Err(violation.clone()),
            _ => Ok(()),
        });
    }
    // The workload injects the faults, and the run lasts until it has finished.
    sim.cold_start();
    sim.faults(Faults::none());
    sim.lasting(Duration::ZERO);
    sim.settling(Duration::from_secs(900));
    sim.workload(move |run| workload(run, testbed));
}

fn add_nodes(sim: &mut Sim<Node>, testbed: Arc<Testbed>) -> Run {
    sim.joining(NODES, move |place| {
        testbed.hosts[place.node()].with(Host::end_process);
        let disk = place.runtime().disk("raft".as_ref()).expect("simulated disks always open");
        let mut store = Store::on(disk).disk_machine(Checked::new(&testbed, place.node()));
        store.server().put_under_test();
        devts::join(place.seeds(), store).expect(NODES)
    })
}

/// Restarts the nodes that stop, and fails the run if one had no reason to.
fn supervise(run: &Run, testbed: Arc<Testbed>) {
    run.cluster().restart_if(move |node, error| {
        let has_reason = testbed.hosts[node].with(|host| host.may_stop || host.replica.has_lost_power());
        if !has_reason && !error.downcast_ref().is_some_and(JoinError::is_retryable) {
            testbed.fail(node, "when it stopped", &Rule::RUNNING.broken(format!("{error:#}")));
        }
        true
    });
}

async fn workload(run: Run, testbed: Arc<Testbed>) -> Result {
    let clients = Clients::new(run.clone(), testbed.clone());
    let injector = Injector { run: &run, testbed: &testbed, clients: &clients };
    let use_node = |node| try_join(clients.keep_busy(node), keep_subscribed(&run, &testbed, node));
    let load = try_join_all((0..NODES).map(use_node)).map_ok(drop);
    select(pin!(injector.inject_all()), pin!(load)).await.factor_first().0?;
    clients.check_refusals();
    clients.check_order();
    Ok(())
}
