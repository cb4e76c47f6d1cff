//! Tests that ids change, or are kept, in the same way in production and in a simulation with real ids.

use crate::common::ArcRuntime;
use devts::errors::JoinError;
use devts::sim::{Faults, Run, Sim};
use devts_harness::Directory;
use std::time::Duration;

on_every_runtime!(kept_id_survives_a_restart_and_belongs_to_one_node);

struct Quiet;

#[devts::node("quiet")]
impl devts::Node for Quiet {}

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
