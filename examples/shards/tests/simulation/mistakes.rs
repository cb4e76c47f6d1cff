//! Wrong settings stop a shard or an instance. They never lead to an empty shard.

use crate::clients::{Clients, KEYS};
use crate::fleet::{Fleet, GROUPS, HOSTS, KINDS, Numbers};
use devts::sim::Fault;
use devts_fixtures::SECOND;
use devts_fixtures::disks::wipe;
use devts_fixtures::with_world;

#[test]
fn first_start_serves_nothing_until_init() {
    with_world(1, async |world| {
        let fleet = Fleet::new(world, 2);
        (0..HOSTS).for_each(|host| fleet.list(host, [host / 3].into()));
        let clients = Clients::new(&fleet);
        world.sleep(30 * SECOND).await;
        assert!(clients.write(0, 0, 0, 1).await.unwrap_err().ends_with("is unavailable"));
        assert_eq!(fleet.init(0, &[]).await.created, KINDS);
        assert!(fleet.init(4, &[]).await.created.is_empty());
        fleet.until_healthy().await;
        for key in 0..KEYS {
            clients.write(0, 0, key, 1).await.unwrap();
        }
    });
}

#[test]
fn shard_of_a_late_group_waits_for_init_with_its_kind() {
    with_world(8, async |world| {
        let fleet = Fleet::new(world, 2);
        GROUPS[0].clone().for_each(|host| fleet.list(host, [0].into()));
        assert_eq!(fleet.init(0, &[]).await.created, KINDS[..1]);
        GROUPS[1].clone().for_each(|host| fleet.list(host, [1].into()));
        world.sleep(20 * SECOND).await;
        let repeated = fleet.init(3, &[]).await;
        assert!(repeated.waiting[KINDS[1]].contains("--kind"), "{repeated:?}");
        assert_eq!(fleet.init(3, &KINDS[1..]).await.created, KINDS[1..]);
        fleet.until_healthy().await;
    });
}

#[test]
fn restart_of_all_instances_with_a_new_placement_stops_the_moved_shard() {
    with_world(2, async |world| {
        let fleet = Fleet::create(world, 2).await;
        let clients = Clients::new(&fleet);
        for key in 0..KEYS {
            clients.write(0, 0, key, 7).await.unwrap();
        }
        for host in 0..HOSTS {
            fleet.crash(host, Fault::kill, SECOND);
            fleet.list(host, [host / 3].into());
        }
        world.sleep(20 * SECOND).await;
        let shards = fleet.started(3).await;
        assert!(fleet.init(3, &[]).await.created.is_empty());
        world.sleep(20 * SECOND).await;
        for key in 0..KEYS {
            let expected = match shards.name_for(&key.to_string()) {
                "0-of-2" => Ok(Some("7".into())),
                _ => Err("1-of-2 is unavailable".into()),
            };
            assert_eq!(clients.read(0, 3, key).await, expected);
        }
        assert!(fleet.instance(3).unwrap().process.can_serve().is_err());

        GROUPS[0].clone().for_each(|host| fleet.list(host, [0, 1].into()));
        fleet.until_healthy().await;
        clients.check().await;
    });
}

/// No instance opens the directory of a shard that has the cluster record.
#[test]
fn init_creates_nothing_after_all_instances_have_swapped_their_shards() {
    with_world(9, async |world| {
        let fleet = Fleet::new(world, 2);
        (0..HOSTS).for_each(|host| fleet.list(host, [host / 3].into()));
        assert_eq!(fleet.init(0, &[]).await.created, KINDS);
        for host in 0..HOSTS {
            fleet.crash(host, Fault::kill, SECOND);
            fleet.list(host, [1 - host / 3].into());
        }
        world.sleep(20 * SECOND).await;
        assert!(fleet.init(0, &[]).await.waiting.keys().eq(KINDS));
        world.sleep(20 * SECOND).await;
        assert!(fleet.started(0).await.list().all(|(_, urls)| urls.is_empty()));
    });
}

#[test]
fn shard_that_starts_after_init_has_timed_out_is_not_created_again() {
    with_world(5, async |world| {
        let fleet = Fleet::new(world, 1);
        (0..2).for_each(|host| fleet.list(host, [0].into()));
        assert_eq!(fleet.init(0, &[]).await.waiting.len(), 1);
        fleet.list(2, [0].into());
        fleet.until_healthy().await;
        assert!(fleet.init(2, &[]).await.created.is_empty());
    });
}

#[test]
fn lost_shard_starts_empty_only_after_init_with_its_kind() {
    with_world(6, async |world| {
        let fleet = Fleet::create(world, 2).await;
        for host in GROUPS[0].clone() {
            let machine = fleet.instance(host).unwrap().machine;
            fleet.crash(host, Fault::kill, SECOND);
            wipe(&machine.start(), "data/1-of-2/raft");
            wipe(&machine.start(), "data/1-of-2/redb");
        }
        world.sleep(20 * SECOND).await;
        let repeated = fleet.init(0, &[]).await;
        assert!(repeated.created.is_empty() && repeated.waiting.keys().eq(&KINDS[1..]), "{repeated:?}");
        assert_eq!(fleet.init(0, &KINDS[1..]).await.created, KINDS[1..]);
        fleet.until_healthy().await;
    });
}

#[test]
fn changed_count_is_an_error_on_an_old_disk_and_on_an_empty_one() {
    for host in [0, 3] {
        with_world(3, async |world| {
            let fleet = Fleet::create(world, 2).await;
            fleet.set_count(host, 3);
            fleet.list(host, Numbers::from([2]));
            world.sleep(10 * SECOND).await;
            let error = &fleet.errors.get()[0];
            assert!(error.starts_with("SHARD_COUNT is 3 here, but 2 at "), "{error}");
        });
    }
}

#[test]
fn count_that_changes_on_all_instances_creates_no_shard() {
    with_world(10, async |world| {
        let fleet = Fleet::create(world, 2).await;
        for host in GROUPS[0].clone() {
            fleet.crash(host, Fault::kill, SECOND);
            fleet.set_count(host, 3);
        }
        world.sleep(20 * SECOND).await;
        let repeated = fleet.init(0, &[]).await;
        assert!(!repeated.is_new && repeated.created.is_empty(), "{repeated:?}");
        world.sleep(20 * SECOND).await;
        assert!(fleet.started(0).await.list().all(|(_, urls)| urls.is_empty()));
    });
}

#[test]
fn groups_that_disagree_about_the_count_never_both_get_shards() {
    with_world(7, async |world| {
        let fleet = Fleet::new(world, 2);
        GROUPS[1].clone().for_each(|host| fleet.set_count(host, 3));
        (0..HOSTS).for_each(|host| fleet.list(host, [host / 3].into()));
        world.sleep(10 * SECOND).await;
        let error = &fleet.errors.get()[0];
        assert!(error.starts_with("SHARD_COUNT is ") && error.contains(" here, but "), "{error}");
        // The supervisor restarts the refused instances, and `init` fails if one exits while it is surveyed.
        let has_started = |host: &usize| fleet.instance(*host).is_some_and(|it| it.shards.get().is_some());
        let (started, refused): (Vec<usize>, Vec<usize>) = (0..HOSTS).partition(has_started);
        refused.into_iter().for_each(|host| fleet.list(host, Numbers::new()));
        world.sleep(10 * SECOND).await;
        let done = fleet.init(started[0], &[]).await;
        assert!(done.is_new && done.created.len() <= 1, "{done:?}");
    });
}

/// A change of the hash would hide the stored keys.
#[test]
fn keys_stay_in_their_shards() {
    with_world(4, async |world| {
        let fleet = Fleet::new(world, 12);
        GROUPS[0].clone().for_each(|host| fleet.list(host, [0].into()));
        let shards = fleet.started(0).await;
        assert_eq!(
            ["", "tea", "milk", "茶"].map(|key| shards.name_for(key)),
            ["0-of-12", "7-of-12", "9-of-12", "10-of-12"]
        );
    });
}
