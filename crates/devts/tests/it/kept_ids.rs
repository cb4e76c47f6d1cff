//! Tests that ids change, or are kept, in the same way in production and in a simulation with real ids.

use crate::common::ArcRuntime;
use devts::errors::JoinError;
use devts::rt::Runtime;
use devts::sim::{Faults, Run, Sim};
use devts_fixtures::nodes::Quiet;
use devts_fixtures::with_world;
use devts_harness::Directory;
use std::time::Duration;

on_every_runtime!(kept_id_survives_a_restart_and_belongs_to_one_node);

async fn kept_id_survives_a_restart_and_belongs_to_one_node(runtime: ArcRuntime) {
    let directory = Directory::new("kept-id");
    let start = || devts::join((), Quiet).runtime(runtime.clone()).keep_id(directory.path());
    let first = start().await.unwrap();
    assert!(matches!(start().timeout(Duration::from_millis(200)).await, Err(JoinError::Data { .. })));
    first.stop().await.unwrap();
    assert!(matches!(start().cluster("other").await, Err(JoinError::Data { .. })));
    let second = start().await.unwrap();
    assert_eq!(first.id().to_string().parse(), Ok(second.id()));
    second.stop().await.unwrap();
}

#[test]
fn error_for_a_damaged_id_says_that_the_node_will_get_a_new_one() {
    with_world(0, async |world| {
        let host = world.machine("n1");
        let start = || devts::join((), Quiet).runtime(host.clone()).keep_id("id");
        start().await.unwrap().stop().await.unwrap();
        let disk = Runtime::disk(&host, "id".as_ref()).unwrap();
        let log = disk.list().unwrap().into_iter().find(|name| name.starts_with("log-")).unwrap();
        disk.remove(&log).unwrap();
        let advice = "move the directory away. The node then gets a new id";
        let missing = start().await.map(drop).unwrap_err().to_string();
        assert!(missing.contains("is missing") && missing.contains(advice), "{missing}");
        disk.open(&log).unwrap().write_at(0, &[7; 200]).unwrap();
        let damaged = start().await.map(drop).unwrap_err().to_string();
        assert!(damaged.contains("is damaged") && damaged.contains(advice), "{damaged}");
    });
}

#[test]
fn real_ids_change_unless_they_are_on_the_disk() {
    devts::sim::seeds(3).check(|sim: &mut Sim<Quiet>| {
        sim.joining(4, |place| {
            let builder = devts::join(place.seeds(), Quiet);
            if place.node() == 1 { builder } else { builder.keep_id("id") }
        });
        sim.real_ids();
        sim.faults(Faults::none());
        sim.only_delivery();
        sim.workload(async |run: Run<Quiet>| {
            let before = run.running();
            for index in [1, 2] {
                run.power_off(index);
                run.start(index);
            }
            run.cluster().replace(3)?;
            run.sleep(Duration::from_secs(20)).await;
            let is_kept = [1, 2, 3].map(|index| run.node(index).unwrap().id() == before[index].id());
            assert_eq!(is_kept, [false, true, false]);
            Ok(())
        });
    });
}
