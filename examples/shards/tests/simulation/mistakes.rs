//! Wrong settings stop a shard or an instance. They never lead to an empty shard.

use crate::clients::{Clients, KEYS};
use crate::fleet::{Fleet, GROUPS, HOSTS, Numbers};
use devts::sim::Fault;
use devts_fixtures::SECOND;
use devts_fixtures::disks::wipe;
use devts_fixtures::with_world;

#[test]
fn first_start_serves_nothing_until_the_request() {
    with_world(1, async |world| {
        let fleet = Fleet::new(world, 2);
        (0..HOSTS).for_each(|host| fleet.list(host, [host / 3].into()));
        let clients = Clients::new(&fleet);
        world.sleep(30 * SECOND).await;
        assert!(clients.write(0, 0, 0, 1).await.unwrap_err().ends_with("is unavailable"));
        for group in GROUPS {
            assert_eq!(fleet.started(group.start).await.create().await.unwrap(), 1);
            assert_eq!(fleet.started(group.start + 1).await.create().await.unwrap(), 0);
        }
        for key in 0..KEYS {
            clients.write(0, 0, key, 1).await.unwrap();
        }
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
        assert_eq!(shards.create().await.unwrap(), 0);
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

#[test]
fn shard_that_comes_into_being_after_its_request_has_failed_is_not_created_again() {
    with_world(5, async |world| {
        let fleet = Fleet::new(world, 1);
        (0..2).for_each(|host| fleet.list(host, [0].into()));
        assert!(fleet.started(0).await.create().await.is_err());
        fleet.list(2, [0].into());
        fleet.until_healthy().await;
        assert_eq!(fleet.started(2).await.create().await.unwrap(), 0);
    });
}

#[test]
fn lost_shard_starts_empty_only_after_every_catalog_is_removed() {
    with_world(6, async |world| {
        let fleet = Fleet::create(world, 2).await;
        for (directories, created) in [(&["1-of-2/raft", "1-of-2/redb"][..], 0), (&["catalog"], 1)] {
            for host in GROUPS[0].clone() {
                let machine = fleet.instance(host).unwrap().machine;
                fleet.crash(host, Fault::kill, SECOND);
                directories.iter().for_each(|name| wipe(&machine.start(), &format!("data/{name}")));
            }
            world.sleep(20 * SECOND).await;
            assert_eq!(fleet.started(0).await.create().await.unwrap(), created);
        }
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
            let expected =
                "SHARD_COUNT is 3, but this cluster has the shard 0-of-2. The number of shards cannot change";
            assert_eq!(fleet.errors.get()[0], expected);
        });
    }
}

#[test]
fn groups_that_disagree_about_the_count_create_nothing() {
    with_world(7, async |world| {
        let fleet = Fleet::new(world, 2);
        GROUPS[1].clone().for_each(|host| fleet.set_count(host, 3));
        (0..HOSTS).for_each(|host| fleet.list(host, [host / 3].into()));
        world.sleep(10 * SECOND).await;
        let error = fleet.started(0).await.create().await.unwrap_err().to_string();
        assert!(error.starts_with("SHARD_COUNT is 2 here, but 3 at "), "{error}");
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
