//! `Sim::processes`: whole processes under the simulator's random faults.

use super::{Cache, Chat};
use crate::common::{Fail, Ledger, Note};
use devts::sim::{Sim, SimCluster};
use devts_fixtures::with_world;
use std::time::Duration;

#[test]
#[ignore = "slow"]
fn events_are_delivered_between_processes_under_random_faults() {
    devts::sim::seeds(5).check(|sim: &mut Sim<Ledger>| {
        let run = sim.processes(3, async |process, _| {
            process.join(Cache).await?;
            process.join(Chat).await?;
            Ok(process.join(Ledger::default()).data(process.path("ledger")?))
        });
        sim.workload(async |run| {
            for number in 0.. {
                if run.is_over() {
                    break;
                }
                if let Some(node) = run.pick() {
                    let _ = node.emit(Note(number)).await; // its process may have been killed
                }
                run.sleep(Duration::from_millis(200)).await;
            }
            Ok(())
        });
        sim.eventually("all nine nodes see each other", Duration::from_secs(60), move || {
            let is_ready = |node| run.process(node).is_some_and(|process| process.ready().is_ok());
            (0..3).all(is_ready) && run.running().iter().all(|node| node.view().len() == 9)
        });
    });
}

#[test]
fn panic_in_an_unobserved_node_stops_its_process_and_is_reported() {
    let failure = with_world(7, async |world| {
        let cluster = SimCluster::of_processes(world, 1, async |process, _| {
            process.join(Ledger::default()).await?;
            Ok(process.join(Chat))
        });
        cluster.form(Duration::from_secs(10)).await.unwrap();
        let chat = cluster.node(0).unwrap();
        let ledger = chat.find_node(|member| member.kind == "ledger").unwrap();
        chat.request(ledger.id, Fail { panic: true }).await.unwrap_err();
        chat.stopped().await.unwrap();
        cluster.breaks().await
    });
    assert!(failure.to_string().contains("on purpose"));
}
