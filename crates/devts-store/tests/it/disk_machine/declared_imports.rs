//! Which database becomes the initial state of a store, if the instances start with different files.

use super::Instance;
use super::backups::backups;
use bytes::Bytes;
use devts::Result;
use devts::sim::{Fault, Machine, World};
use devts_fixtures::disks::{SYNC_BYTES, directory, power_cycle};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::{self, Ledger};
use devts_fixtures::{SECOND, logs, wait_while};
use futures_util::future::{Either, select, try_join_all};
use std::pin::pin;

const CURRENT: &[&str] = &["tea", "coffee"];
const OUTDATED: &[&str] = &["an outdated database that is larger"];
const NEW: &[&str] = &[];

/// The files and the settings with which an instance starts.
#[derive(Clone, Copy)]
struct Start {
    entries: &'static [&'static str],
    is_declared: bool,
    bootstrap: Option<bool>,
    may_vote: bool,
}

fn declared(entries: &'static [&'static str]) -> Start {
    Start { entries, is_declared: true, bootstrap: None, may_vote: true }
}

fn undeclared(entries: &'static [&'static str]) -> Start {
    Start { is_declared: false, ..declared(entries) }
}

fn without_bootstrap(start: Start) -> Start {
    Start { bootstrap: Some(false), ..start }
}

async fn start(host: &Machine, start: Start) -> Result<Instance> {
    let files = directory(host, "engine");
    ledger::write(&*files, None, &Vec::from_iter(start.entries.iter().map(|entry| Bytes::from(*entry))))?;
    let mut ledger = Ledger::open(files)?;
    ledger.declares_imports = start.is_declared;
    Instance::start_configured(host, 3, ledger, |node| match start.bootstrap {
        Some(is_allowed) => node.vote(start.may_vote).bootstrap(is_allowed),
        None => node.vote(start.may_vote),
    })
    .await
}

async fn start_all(hosts: &[Machine], starts: &[Start]) -> Result<Vec<Instance>> {
    logs::capture();
    try_join_all(hosts.iter().zip(starts).map(|(host, settings)| start(host, *settings))).await
}

async fn assert_all_read(nodes: &[Instance], entries: &[&str]) -> Result {
    for node in nodes {
        assert_eq!(node.read().await?, entries);
    }
    Ok(())
}

#[test]
fn imports_that_differ_stop_the_first_start_until_one_is_chosen() {
    with_hosts(1, async |world, hosts| {
        let starts = [declared(CURRENT), declared(CURRENT), declared(OUTDATED), declared(NEW)];
        let mut nodes = start_all(hosts, &starts).await?;
        world.sleep(10 * SECOND).await;
        assert!(nodes[0].read().await.is_err());
        nodes.iter().for_each(|node| node.assert_cannot_serve("databases to import differ"));
        let errors = logs::lines("databases to import differ");
        assert!(errors[0].starts_with("ERROR") && errors[0].contains(" --import "), "{errors:?}");

        let host = power_cycle(world, &hosts[2]);
        world.sleep(20 * SECOND).await;
        nodes[0].assert_cannot_serve("one of their instances is missing");
        nodes[2] = start(&host, declared(OUTDATED)).await?;
        assert_eq!(nodes[0].import().await?, ["raft-store/ledger"]);
        assert_eq!(logs::lines("starting without data"), [""; 0]);
        assert_all_read(&nodes, CURRENT).await
    });
}

/// Starts four nodes for three voters, and cuts off the founder for a minute, before it has told the others.
async fn cut_off_founder(world: &World, hosts: &[Machine], starts: [Start; 4]) -> Result<Vec<Instance>> {
    hosts.iter().for_each(|host| host.disk().set_speed(Some(SYNC_BYTES * 50)));
    let nodes = start_all(hosts, &starts).await?;
    wait_while(world, SECOND / 1000, || logs::count("bootstrapping a new store") == 0).await;
    for (node, host) in nodes.iter().zip(hosts) {
        if let Either::Left((Ok(_), _)) = select(pin!(node.store.id()), world.sleep(SECOND / 1000)).await {
            world.apply(&Fault::isolate(host.id(), hosts.len()))?;
        }
    }
    world.sleep(60 * SECOND).await;
    world.apply(&Fault::Heal)?;
    world.sleep(90 * SECOND).await;
    Ok(nodes)
}

#[test]
fn founder_that_was_cut_off_joins_the_store_that_the_others_have_founded() {
    for entries in [NEW, CURRENT] {
        with_hosts(8, async |world, hosts| {
            let nodes = cut_off_founder(world, hosts, [declared(entries); 4]).await?;
            assert_eq!(logs::count("bootstrapping a new store"), 2);
            assert_all_read(&nodes, entries).await?;
            let hosts = Vec::from_iter(hosts[..4].iter().map(|host| power_cycle(world, host)));
            assert_all_read(&Instance::start_all(&hosts).await?, entries).await?;
            assert_eq!(logs::lines("holds less than"), [""; 0]);
            Ok(())
        });
    }
}

#[test]
fn spare_founds_no_empty_store_while_the_only_import_is_cut_off() {
    with_hosts(9, async |world, hosts| {
        let starts = [declared(CURRENT), declared(NEW), declared(NEW), declared(NEW)];
        assert_all_read(&cut_off_founder(world, hosts, starts).await?, CURRENT).await?;
        assert!(logs::count("a database to import is missing") > 0);
        Ok(())
    });
}

#[test]
fn equal_imports_start_without_a_warning() {
    with_hosts(2, async |_, hosts| {
        let nodes = start_all(hosts, &[declared(NEW), declared(CURRENT), declared(CURRENT)]).await?;
        assert_all_read(&nodes, CURRENT).await?;
        assert_eq!(logs::lines("WARN"), [""; 0]);
        Ok(())
    });
}

#[test]
fn declared_import_beats_larger_files_even_if_it_may_not_bootstrap() {
    with_hosts(4, async |_, hosts| {
        let starts = [undeclared(OUTDATED), undeclared(OUTDATED), without_bootstrap(declared(CURRENT))];
        assert_all_read(&start_all(hosts, &starts).await?, CURRENT).await
    });
}

#[test]
fn import_of_a_non_voter_is_not_passed_over() {
    with_hosts(5, async |world, hosts| {
        let non_voter = Start { may_vote: false, ..declared(CURRENT) };
        let new_files = undeclared(OUTDATED);
        let nodes = start_all(hosts, &[new_files, new_files, new_files, non_voter]).await?;
        world.sleep(10 * SECOND).await;
        assert!(nodes[0].read().await.is_err());
        assert!(logs::count("it is a non-voter and cannot found the store") > 0);
        Ok(())
    });
}

#[test]
fn undeclared_databases_that_differ_found_no_store_until_one_is_chosen() {
    with_hosts(6, async |world, hosts| {
        let nodes =
            start_all(hosts, &[undeclared(CURRENT), undeclared(CURRENT), undeclared(OUTDATED)]).await?;
        world.sleep(60 * SECOND).await;
        nodes.iter().for_each(|node| node.assert_cannot_serve("databases to import differ"));
        nodes[1].import().await?;
        assert_all_read(&nodes, CURRENT).await
    });
}

#[test]
fn later_choice_of_an_import_revokes_the_earlier_one() {
    with_hosts(11, async |_, hosts| {
        let non_voter = Start { may_vote: false, ..declared(OUTDATED) };
        let nodes = start_all(hosts, &[declared(CURRENT), declared(NEW), declared(NEW), non_voter]).await?;
        assert_eq!(nodes[3].import().await?, [""; 0], "a non-voter cannot found the store");
        assert_eq!(nodes[0].import().await?, ["raft-store/ledger"]);
        assert_all_read(&nodes, CURRENT).await
    });
}

#[test]
fn allow_bootstrap_chooses_the_import_of_its_node() {
    for chosen in 0..2 {
        with_hosts(12, async |world, hosts| {
            let imports = [CURRENT, OUTDATED, NEW];
            let nodes = start_all(hosts, &imports.map(declared)).await?;
            world.sleep(10 * SECOND).await;
            nodes[chosen].store.allow_bootstrap().await?;
            assert_all_read(&nodes, imports[chosen]).await
        });
    }
}

#[test]
fn import_that_its_program_requests_beats_the_others() {
    with_hosts(10, async |_, hosts| {
        let requested = Start { bootstrap: Some(true), ..declared(CURRENT) };
        let starts = [declared(OUTDATED), requested, declared(OUTDATED)];
        assert_all_read(&start_all(hosts, &starts).await?, CURRENT).await
    });
}

#[test]
fn backup_beats_imports_that_differ() {
    with_hosts(7, async |_, hosts| {
        let other = Instance::start_expecting(&hosts[4], 1).await?;
        other.store.apply("restored".into()).await?;
        let backup = backups(&other).take().await?;
        other.store.node().stop().await?;
        directory(&hosts[2], "store").open("backup")?.write_at(0, &backup.into_bytes())?;
        let nodes = start_all(hosts, &[declared(CURRENT), declared(OUTDATED), declared(NEW)]).await?;
        assert_all_read(&nodes, &["restored"]).await
    });
}
