//! Files of a disk machine that are ahead of their Raft log, after a restart or because it was rolled back.

use super::files::fill_past_a_checkpoint;
use super::{Instance, UNTIL_SYNCED};
use devts::Result;
use devts::sim::{Machine, World};
use devts_fixtures::disks::{directory, power_cycle, wipe};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::{SECOND, logs};
use devts_nodes::backup::Backups;
use devts_store::__private::Download;
use devts_store::{RemoteStore, StoreError};
use futures_util::future::try_join_all;

/// The content and the name of each file in a directory.
type Listing = Vec<(Vec<u8>, String)>;

/// A copy of both directories of a host.
struct Volume {
    store: Listing,
    engine: Listing,
}

impl Volume {
    fn of(host: &Machine) -> Volume {
        let [store, engine] = ["store", "engine"].map(|name| {
            let disk = directory(host, name);
            disk.list().unwrap().into_iter().map(|file| (disk.read(&file).unwrap(), file)).collect()
        });
        Volume { store, engine }
    }

    fn roll_back_log(&self, host: &Machine) {
        put_back(host, "store", &self.store);
    }

    fn roll_back_all(&self, host: &Machine) {
        self.roll_back_log(host);
        put_back(host, "engine", &self.engine);
    }
}

fn put_back(host: &Machine, name: &str, files: &Listing) {
    wipe(host, name);
    for (content, file) in files {
        directory(host, name).open(file).unwrap().write_at(0, content).unwrap();
    }
}

async fn append(world: &World, node: &Instance, entry: &'static str, count: usize) -> Result {
    for _ in 0..count {
        node.store.apply(entry.into()).await?;
    }
    world.sleep(UNTIL_SYNCED).await;
    Ok(())
}

fn power_cycle_all(world: &World, hosts: &[Machine]) -> Vec<Machine> {
    hosts.iter().map(|host| power_cycle(world, host)).collect()
}

/// Runs a store on all `hosts`, copies their volumes, appends `lost` more entries, and cuts the power.
async fn copy_then_append(
    world: &World,
    hosts: &[Machine],
    lost: usize,
) -> Result<(Vec<Machine>, Vec<Volume>)> {
    let nodes = start(hosts, hosts.len()).await?;
    append(world, &nodes[0], "kept", 1).await?;
    let volumes = hosts.iter().map(Volume::of).collect();
    append(world, &nodes[0], "rolled back", lost).await?;
    Ok((power_cycle_all(world, hosts), volumes))
}

async fn start(hosts: &[Machine], voters: usize) -> Result<Vec<Instance>> {
    try_join_all(hosts.iter().map(|host| Instance::start_expecting(host, voters))).await
}

/// Two nodes are rolled back completely. The third keeps its files, and returns before or after the new
/// history has reached their index.
#[test]
fn files_that_are_ahead_of_a_rolled_back_store_stop_their_node() {
    for new_commands in [0, 10] {
        with_hosts(6, async |world, hosts| {
            let (hosts, volumes) = copy_then_append(world, &hosts[..3], 5).await?;
            (0..2).for_each(|index| volumes[index].roll_back_all(&hosts[index]));
            volumes[2].roll_back_log(&hosts[2]);
            let nodes = Instance::start_all(&hosts[..2]).await?;
            append(world, &nodes[0], "new", new_commands).await?;
            let ahead = Instance::start(&hosts[2]).await?;
            assert_eq!(ahead.read().await, Err(StoreError::Stopped));
            ahead.assert_fails_with("which the Raft log does not have").await;
            Ok(())
        });
    }
}

/// The second of five voters has lost its files, and can only ask the first. Then the first fails, and the
/// other three return from their old volumes and append ten entries. Returns the second node.
async fn repair_from_first_node(world: &World, hosts: &[Machine], volumes: &[Volume]) -> Result<Instance> {
    (1..5).for_each(|index| volumes[index].roll_back_all(&hosts[index]));
    wipe(&hosts[1], "engine");
    // The blank instance lets the cluster form, but gives the store no quorum.
    let mut nodes = start(&[hosts[0].clone(), hosts[1].clone(), world.machine("n6")], 5).await?;
    world.sleep(10 * SECOND).await;
    power_cycle(world, &hosts[0]);
    let others = start(&hosts[2..], 5).await?;
    world.sleep(10 * SECOND).await;
    append(world, &others[0], "new", 10).await?;
    Ok(nodes.remove(1))
}

#[test]
#[ignore = "slow"]
fn repair_does_not_copy_files_that_are_ahead_of_a_rolled_back_log() {
    with_hosts(1, async |world, hosts| {
        let (hosts, volumes) = copy_then_append(world, hosts, 30).await?;
        volumes[0].roll_back_log(&hosts[0]);
        let repaired = repair_from_first_node(world, &hosts, &volumes).await?;
        let writer = Instance::start_expecting(&world.machine("n7"), 5).await?;
        append(world, &writer, "new", 30).await?;
        assert_eq!(repaired.read().await?, [&["kept"][..], &["new"; 40]].concat());
        Ok(())
    });
}

/// The sender's log has the last command of its files, but the quorum that continues has lost it.
#[test]
#[ignore = "slow"]
fn installed_files_are_not_trusted_until_their_last_command_is_committed() {
    with_hosts(2, async |world, hosts| {
        let (hosts, volumes) = copy_then_append(world, hosts, 1).await?;
        let repaired = repair_from_first_node(world, &hosts, &volumes).await?;
        assert_eq!(repaired.read().await, Err(StoreError::Stopped));
        repaired.assert_fails_with("which the Raft log does not have").await;
        Ok(())
    });
}

/// Starts three voters, and lets the second fall so far behind that it needs a snapshot. Returns the first,
/// and the host of the second.
async fn leave_one_behind(world: &World, hosts: &[Machine]) -> Result<(Instance, Machine)> {
    let mut nodes = Instance::start_all(&hosts[..3]).await?;
    append(world, &nodes[1], "kept", 1).await?;
    let behind = power_cycle(world, &hosts[1]);
    world.sleep(5 * SECOND).await;
    for _ in 0..3 {
        fill_past_a_checkpoint(world, &nodes[0]).await?;
    }
    Ok((nodes.remove(0), behind))
}

#[test]
#[ignore = "slow"]
fn leader_does_not_send_files_that_are_ahead_of_its_rolled_back_log() {
    with_hosts(3, async |world, hosts| {
        let (first, behind) = leave_one_behind(world, hosts).await?;
        let volumes = [Volume::of(&hosts[0]), Volume::of(&hosts[2])];
        append(world, &first, "rolled back", 30).await?;
        let [ahead, intact] = [0, 2].map(|index| power_cycle(world, &hosts[index]));
        volumes[0].roll_back_log(&ahead);
        volumes[1].roll_back_all(&intact);
        let nodes = Instance::start_all(&[ahead, behind]).await?;
        world.sleep(10 * SECOND).await;
        let intact = Instance::start(&intact).await?;
        world.sleep(10 * SECOND).await;
        append(world, &intact, "new", 40).await?;
        assert_eq!(nodes[1].read().await?[13..], ["new"; 40]);
        nodes[0].assert_fails_with("which the Raft log does not have").await;
        assert!(logs::count("not sending the files of the state machine") > 0);
        Ok(())
    });
}

/// The leader learns that its last command is committed only once the follower has the snapshot.
#[test]
fn restarted_leader_sends_a_snapshot_to_the_follower_that_it_needs_for_a_quorum() {
    with_hosts(4, async |world, hosts| {
        let (first, behind) = leave_one_behind(world, hosts).await?;
        append(world, &first, "last", 1).await?;
        let [leader, _] = [0, 2].map(|index| power_cycle(world, &hosts[index]));
        let nodes = Instance::start_all(&[leader, behind]).await?;
        assert_eq!(nodes[1].read().await?[13..], ["last"]);
        assert_eq!(logs::count("installed a snapshot up to command 0"), 2);
        assert_eq!(logs::count("installed a snapshot"), 3);
        Ok(())
    });
}

#[test]
fn files_that_are_ahead_of_a_rolled_back_log_are_no_source_for_a_backup_or_a_recovery() {
    with_hosts(5, async |world, hosts| {
        let (restarted, volumes) = copy_then_append(world, &hosts[..3], 5).await?;
        volumes[0].roll_back_log(&restarted[0]);
        let nodes = Instance::start_all(&[restarted[0].clone(), hosts[3].clone(), hosts[4].clone()]).await?;
        let survivor = nodes[0].store.node();
        let mut stale = Download::new(RemoteStore::new(survivor, survivor.id()), true);
        let refusals = [
            stale.next_piece().await.err().map(|error| error.to_string()),
            Backups::new(survivor).plan_recovery().await.err().map(|error| error.to_string()),
        ];
        let is_explained = |text: &String| text.contains("ahead of its Raft log");
        assert!(refusals.iter().all(|text| text.as_ref().is_some_and(is_explained)), "{refusals:?}");
        Ok(())
    });
}

/// Two of five voters survive. The second is intact, but only the files of the first have the last commands.
#[test]
fn recovery_does_not_replace_files_that_are_ahead_of_every_log() {
    with_hosts(8, async |world, hosts| {
        let (mut survivors, volumes) = copy_then_append(world, hosts, 5).await?;
        volumes[0].roll_back_log(&survivors[0]);
        volumes[1].roll_back_all(&survivors[1]);
        survivors.truncate(2);
        survivors.extend(["n6", "n7", "n8"].map(|name| world.machine(name)));
        let nodes = start(&survivors, 5).await?;
        let plans = Backups::new(nodes[1].store.node()).plan_recovery().await;
        let refusal = plans.err().map(|error| error.to_string());
        assert!(refusal.as_ref().is_some_and(|text| text.contains("ahead of every Raft log")), "{refusal:?}");
        Ok(())
    });
}

/// Without a quorum, the survivor never learns that the last command of its files is committed.
#[test]
fn restarted_survivor_is_a_source_for_a_recovery() {
    with_hosts(7, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        append(world, &nodes[0], "kept", 3).await?;
        let survivor = power_cycle_all(world, &hosts[..3]).remove(0);
        let nodes = Instance::start_all(&[survivor, hosts[3].clone(), hosts[4].clone()]).await?;
        let backups = Backups::new(nodes[1].store.node());
        backups.recover(&backups.plan_recovery().await?[0]).await?;
        for node in &nodes {
            assert_eq!(node.read().await?, ["kept"; 3]);
        }
        Ok(())
    });
}
