//! All hosts of an existing service reboot, with or without their volumes. No setting guards against an empty
//! directory, and yet no instance may serve as if the service were new.

use super::power_off;
use devts::Process;
use devts::sim::{Machine, World};
use devts_fixtures::{MINUTE, timeout, with_world};
use devts_nodes::{Kv, KvHandle, Services};
use futures_util::future::join_all;

const VOLUME: &str = "data";
/// Stands for the empty mount point that a host has if its volume is missing.
const MOUNT_POINT: &str = "root";

#[derive(Clone, Copy)]
enum Start {
    /// The operator creates the service.
    First,
    /// The host reboots, and finds this data directory.
    Reboot(&'static str),
}

fn process(machine: &Machine, start: Start) -> Process {
    let data = match start {
        Start::First => VOLUME,
        Start::Reboot(data) => data,
    };
    let variables = [
        ("DEVTS_SEEDS", "n1:4000,n2:4000,n3:4000"),
        ("DEVTS_BIND", "127.0.0.1:4000"),
        ("DEVTS_EXPECT", "3"),
        ("DEVTS_DATA", data),
    ];
    Process::from_vars(variables).unwrap().with_runtime(machine.start())
}

/// Returns `None` if the instance refuses to start, or keeps waiting.
async fn start_services(world: &World, machine: &Machine, start: Start) -> Option<(Process, Services)> {
    let process = process(machine, start);
    let builder = match start {
        Start::First => Services::builder().bootstrap(true),
        Start::Reboot(_) => Services::builder(),
    };
    let services = timeout(world, MINUTE, builder.start(&process)).await?.ok()?;
    Some((process, services))
}

/// Like [`start_services`], for a program that has only a map.
async fn start_map(world: &World, machine: &Machine, start: Start) -> Option<(Process, KvHandle)> {
    let process = process(machine, start);
    let builder = process.join(Kv::default()).data(process.path("kv").unwrap());
    let builder = match start {
        Start::First => builder.bootstrap(true),
        Start::Reboot(_) => builder,
    };
    let node = timeout(world, MINUTE, builder.into_future()).await?.ok()?;
    Some((process, node.into()))
}

/// Creates a service of three instances, writes to it, and reboots all hosts with the directory `data`.
/// Returns the instances that can serve two minutes later.
async fn serving_after_reboot<T>(
    world: &World,
    data: &'static str,
    start: impl AsyncFn(&World, &Machine, Start) -> Option<(Process, T)>,
    write: impl AsyncFnOnce(&T),
) -> Vec<(Process, T)> {
    let machines = ["n1", "n2", "n3"].map(|name| world.machine(name));
    let created = join_all(machines.iter().map(|machine| start(world, machine, Start::First))).await;
    write(&created[0].as_ref().expect("the first start succeeds").1).await;
    world.sleep(MINUTE).await;
    power_off(world, &machines);

    let rebooted = join_all(machines.iter().map(|machine| start(world, machine, Start::Reboot(data)))).await;
    world.sleep(2 * MINUTE).await;
    rebooted.into_iter().flatten().filter(|(process, _)| process.can_serve().is_ok()).collect()
}

/// Asserts that no instance grants a taken name after the reboot, and returns how many serve.
fn assert_name_stays_taken(data: &'static str) -> usize {
    with_world(1, async |world| {
        let claim = async |services: &Services| {
            services.store().put("name/ada", "ada").if_version(0).await.unwrap();
        };
        let serving = serving_after_reboot(world, data, start_services, claim).await;
        for (_, services) in &serving {
            let claimed = services.store().put("name/ada", "mallory").if_version(0).await;
            assert!(claimed.is_err(), "{} instances serve, and grant a taken name again", serving.len());
        }
        serving.len()
    })
}

/// Asserts that no instance admits a blocked user after the reboot, and returns how many serve.
fn assert_user_stays_blocked(data: &'static str) -> usize {
    with_world(1, async |world| {
        let block = async |kv: &KvHandle| {
            kv.put("blocked/mallory", "").everywhere().await.unwrap();
        };
        let serving = serving_after_reboot(world, data, start_map, block).await;
        for (_, kv) in &serving {
            let is_admitted = matches!(kv.get("blocked/mallory").await, Ok(None));
            assert!(!is_admitted, "{} instances serve, and admit a blocked user", serving.len());
        }
        serving.len()
    })
}

#[test]
fn services_with_their_volumes_serve_and_keep_a_taken_name() {
    assert_eq!(assert_name_stays_taken(VOLUME), 3);
}

#[test]
fn services_without_their_volumes_do_not_grant_a_taken_name() {
    assert_name_stays_taken(MOUNT_POINT);
}

#[test]
fn maps_with_their_volumes_serve_and_keep_a_user_blocked() {
    assert_eq!(assert_user_stays_blocked(VOLUME), 3);
}

#[test]
fn maps_without_their_volumes_do_not_admit_a_blocked_user() {
    assert_user_stays_blocked(MOUNT_POINT);
}
