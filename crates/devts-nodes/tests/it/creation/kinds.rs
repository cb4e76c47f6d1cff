//! Kinds are added, lost and retired in a cluster that exists.

use super::replica::{BASE_KINDS, MAP, Replica, STORE};
use super::site::{Site, with_site};
use devts::__private::founding::KindState;
use devts::sim::Fault;
use devts_fixtures::SECOND;
use devts_nodes::Kv;
use futures_util::future::join;

const NEW_KINDS: [&str; 2] = ["raft-store#orders", "kv#carts"];

#[test]
fn kind_that_has_lost_its_sole_disk_needs_a_request_and_keeps_the_id() {
    for kind in BASE_KINDS {
        with_site(1, async |site| {
            let id = site.create().await;
            let instance = &site.instances[0];
            instance.delete_directory(kind);
            site.restart().await;
            let command = format!("`devts init {}:4000 --kind {kind}`", instance.machine.ip());
            site.assert_waiting(&command).await;
            let refusal = site.guest().await.backups().take().await.unwrap_err().to_string();
            assert!(refusal.contains(&command), "{refusal}");

            let plain = site.guest().await.init(&[]).await.unwrap();
            assert!(
                !plain.is_new && plain.created.is_empty() && plain.waiting.contains_key(kind),
                "{plain:?}"
            );
            site.assert_waiting(&command).await;

            assert_eq!(site.guest().await.init(&[kind]).await.unwrap().created, [kind]);
            site.until_serving().await;
            assert_eq!(site.id(), id);
            // A map or a plain node may get events back from the event histories of the other nodes.
            if kind == STORE {
                site.assert_keys(kind, []).await;
            }
            for other in BASE_KINDS.into_iter().filter(|other| *other != kind) {
                site.assert_keys(other, [1]).await;
            }

            // The request does not cover the next loss.
            site.write(2).await;
            instance.delete_directory(kind);
            site.restart().await;
            site.assert_waiting(&command).await;
        });
    }
}

/// Upgrades one instance at a time, as soon as the previous one serves.
async fn roll_out_new_kinds(site: &Site) {
    site.configure(|settings| settings.kinds.extend(NEW_KINDS.map(String::from)));
    for instance in &site.instances {
        instance.restart();
        site.until_serving().await;
    }
}

#[test]
fn release_adds_a_store_and_a_map_without_an_operator() {
    with_site(3, async |site| {
        let id = site.create().await;
        roll_out_new_kinds(site).await;
        site.write(2).await;
        assert_eq!(site.id(), id);
        site.assert_keys(STORE, [1, 2]).await;
        for kind in NEW_KINDS {
            site.assert_keys(kind, [2]).await;
        }
        assert_eq!(site.guest().await.backups().take().await.unwrap().parts().len(), 5);
    });
}

#[test]
fn release_with_bootstrap_false_waits_for_a_request_for_each_new_kind() {
    with_site(3, async |site| {
        site.create().await;
        site.configure(|settings| {
            settings.kinds.extend(NEW_KINDS.map(String::from));
            settings.bootstrap = Some(false);
        });
        site.restart().await;
        assert_eq!(site.guest().await.init(&[]).await.unwrap().waiting.len(), 2);
        for kind in NEW_KINDS {
            site.assert_waiting(&format!("`{kind}` has not been created")).await;
            assert_eq!(site.guest().await.init(&[kind]).await.unwrap().created, [kind]);
        }
        site.until_serving().await;
        site.write(2).await;
    });
}

/// Removes a kind from the program of the first `count` instances, and restarts them.
async fn retire(site: &Site, kind: &str, count: usize) {
    site.configure(|settings| settings.kinds.retain(|other| other != kind));
    site.instances[..count].iter().for_each(|instance| instance.restart());
    site.world.sleep(20 * SECOND).await;
    let backups = site.guest().await;
    assert!(backups.backups().take().await.is_err(), "the backup has succeeded without `{kind}`");
    backups.backups().retire(kind).await.unwrap();
}

#[test]
fn retirement_survives_the_return_of_an_old_disk() {
    with_site(3, async |site| {
        site.create().await;
        site.instances[2].power_off();
        retire(site, MAP, 2).await;
        site.restart().await;
        site.until_serving().await;
        for replica in site.instances.iter().flat_map(|instance| instance.running().unwrap().replicas) {
            assert_eq!(replica.record().state_of(MAP), Some(KindState::Retired));
        }
        assert_eq!(site.guest().await.backups().take().await.unwrap().parts().len(), 2);
    });
}

#[test]
fn retirement_survives_the_crash_of_the_member_that_gets_it_first() {
    for victim in 0..3 {
        with_site(3, async |site| {
            site.create().await;
            site.configure(|settings| settings.kinds.retain(|kind| kind != MAP));
            site.restart().await;
            let guest = site.guest().await;
            site.world.sleep(5 * SECOND).await;
            let [first, second, third] = [0, 1, 2].map(|offset| &site.instances[(victim + offset) % 3]);
            let others = [second.machine.id(), third.machine.id()];
            site.world.apply(&Fault::partition(others, first.machine.id())).unwrap();
            guest.backups().retire(MAP).await.unwrap();
            first.power_off();
            assert_eq!(second.replica(STORE).record().state_of(MAP), Some(KindState::Retired));
        });
    }
}

#[test]
fn retired_node_with_data_does_not_serve_until_it_is_requested() {
    for kind in BASE_KINDS {
        with_site(3, async |site| {
            site.create().await;
            assert!(site.guest().await.backups().retire(kind).await.is_err(), "`{kind}` is running");
            retire(site, kind, 3).await;
            // The node joins first, with a copy of the record that predates the retirement.
            site.configure(|settings| settings.kinds.insert(0, kind.into()));
            site.restart().await;
            site.assert_waiting(&format!("`{kind}` has been retired")).await;

            assert_eq!(site.guest().await.init(&[kind]).await.unwrap().resumed, [kind]);
            site.until_serving().await;
            site.assert_keys(kind, [1]).await;
            assert_eq!(site.guest().await.backups().take().await.unwrap().parts().len(), 3);
        });
    }
}

#[test]
fn backup_does_not_omit_a_kind_that_a_cut_off_instance_has_added() {
    with_site(3, async |site| {
        site.create().await;
        let [n1, n2, n3] = [0, 1, 2].map(|index| site.instances[index].machine.id());
        site.world.apply(&Fault::partition([n1, n2], n3)).unwrap();
        site.world.sleep(20 * SECOND).await;
        let process = site.instances[2].running().unwrap().process;
        let carts = Replica::join(&process, "kv#carts", None).await.unwrap();
        let is_acknowledged = carts.write(1).await.is_ok();
        if let (true, Ok(backup)) = (is_acknowledged, site.guest().await.backups().take().await) {
            assert_eq!(backup.parts().len(), 4, "the backup has succeeded without the new kind");
        }
    });
}

#[test]
fn instance_with_a_new_first_kind_recovers_from_wrong_seeds() {
    with_site(3, async |site| {
        let id = site.create().await;
        let other = Site::new(&site.world, "p", 3);
        other.create().await;
        let instance = &site.instances[0];
        instance.settings.with(|settings| settings.kinds.insert(0, "kv#carts".into()));
        for source in [&other, site] {
            let seeds = source.instances[1].settings.get().seeds;
            instance.settings.with(|settings| settings.seeds = seeds);
            instance.restart();
            site.world.sleep(10 * SECOND).await;
        }
        site.until_serving().await;
        assert_eq!(site.id(), id);
    });
}

#[test]
fn backup_that_starts_before_the_nodes_with_the_record_have_joined_omits_no_kind() {
    with_site(1, async |site| {
        site.create().await;
        site.configure(|settings| settings.kinds = vec!["notes#drafts".into()]);
        site.restart().await;
        let process = site.instances[0].running().unwrap().process;
        let later_nodes = async {
            site.world.sleep(SECOND).await;
            for kind in BASE_KINDS {
                Replica::join(&process, kind, None).await.unwrap();
            }
        };
        let guest = site.guest().await;
        if let (Ok(backup), ()) = join(guest.backups().take(), later_nodes).await {
            assert_eq!(backup.parts().len(), 4, "the backup has succeeded without the old kinds");
        }
    });
}

#[test]
fn first_node_that_has_lost_its_directory_keeps_the_id_of_the_later_nodes() {
    with_site(1, async |site| {
        let id = site.create().await;
        site.instances[0].delete_directory(BASE_KINDS[0]);
        site.configure(|settings| settings.bootstrap = Some(true));
        site.restart().await;
        site.until_serving().await;
        assert_eq!(site.id(), id);
        for kind in &BASE_KINDS[1..] {
            site.assert_keys(kind, [1]).await;
        }
    });
}

#[test]
fn map_without_a_directory_is_not_backed_up_in_place_of_the_missing_data() {
    with_site(1, async |site| {
        site.create().await;
        site.configure(|settings| settings.kinds.retain(|kind| kind != MAP));
        site.restart().await;
        let _in_memory = site.instances[0].running().unwrap().process.join(Kv::default()).await.unwrap();
        let error = site.guest().await.backups().take().await.unwrap_err().to_string();
        assert!(error.contains("no running node of that kind has a data directory"), "{error}");
    });
}
