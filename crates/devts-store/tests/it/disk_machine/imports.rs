//! A database that no command has touched is saved before anything replaces it.

use super::Instance;
use super::backups::backups;
use devts::sim::{Machine, Shared};
use devts::{Error, Result};
use devts_fixtures::SECOND;
use devts_fixtures::disks::directory;
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::{self, Hook, Ledger};
use devts_nodes::backup::Backup;
use std::io;
use std::sync::Arc;

fn put_database(host: &Machine, entry: &'static str) -> Result {
    ledger::write(&*directory(host, "engine"), None, &[entry.into()])
}

fn saved_imports(hosts: &[Machine]) -> Result<Vec<Backup>> {
    let mut saved = Vec::new();
    for disk in hosts.iter().map(|host| directory(host, "store")) {
        for name in disk.list()?.iter().filter(|name| name.starts_with("replaced-import-")) {
            saved.push(Backup::from_bytes(disk.read(name)?)?);
        }
    }
    Ok(saved)
}

async fn assert_restores(backup: &Backup, node: &Instance, entry: &str) -> Result {
    backups(node).replace(backup).await?;
    assert_eq!(node.read().await?, [entry.to_owned()]);
    Ok(())
}

#[test]
fn database_of_an_instance_that_joins_late_is_saved() {
    with_hosts(1, async |_, hosts| {
        Instance::start_all(&hosts[..3]).await?[0].store.apply("a larger state".into()).await?;
        put_database(&hosts[3], "late")?;
        let late = Instance::start(&hosts[3]).await?;
        assert_eq!(late.read().await?, ["a larger state"]);
        let [saved] = &saved_imports(hosts)?[..] else { panic!("exactly one instance had a database") };
        assert_restores(saved, &late, "late").await
    });
}

#[test]
fn database_that_is_not_chosen_is_saved() {
    with_hosts(2, async |_, hosts| {
        put_database(&hosts[0], "one")?;
        put_database(&hosts[1], "two")?;
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].import().await?;
        assert_eq!(nodes[1].read().await?, ["one"]);
        assert_restores(&saved_imports(hosts)?[0], &nodes[0], "two").await
    });
}

#[test]
fn import_is_saved_if_a_restore_precedes_its_first_command() {
    with_hosts(3, async |_, hosts| {
        let other = Instance::start_expecting(&hosts[1], 1).await?;
        other.store.apply("other".into()).await?;
        let backup = backups(&other).take().await?;
        put_database(&hosts[0], "imported")?;
        let node = Instance::start_expecting(&hosts[0], 1).await?;
        assert_eq!(node.read().await?, ["imported"]);
        backups(&node).restore(&backup).await?;
        assert_restores(&saved_imports(hosts)?[0], &node, "imported").await
    });
}

#[test]
fn database_is_not_replaced_while_it_cannot_be_saved() {
    for failures in [0..1, 1..3] {
        with_hosts(4, async |world, hosts| {
            Instance::start_all(&hosts[..3]).await?[0].store.apply("tea".into()).await?;
            put_database(&hosts[3], "late")?;
            let ledger = Ledger::open(directory(&hosts[3], "engine"))?;
            let snapshots = Shared::<usize>::default();
            let hook: Hook = Arc::new(move |method| {
                let fails = method == "snapshot"
                    && failures.contains(&snapshots.with(|count| std::mem::replace(count, *count + 1)));
                if fails { Err(Error::msg("the database is locked")) } else { Ok(()) }
            });
            ledger.hook.with(|slot| *slot = Some(hook));
            let late = Instance::start_with(&hosts[3], 3, ledger).await?;
            world.sleep(20 * SECOND).await;
            assert_eq!(late.read().await?, ["tea"]);
            assert_restores(&saved_imports(hosts)?[0], &late, "late").await
        });
    }
}

const EIO: i32 = 5;

#[test]
fn database_with_an_io_error_does_not_count_as_empty() {
    assert_database_is_kept(|| io::Error::from_raw_os_error(EIO).into());
}

#[test]
fn database_whose_engine_only_quotes_an_io_error_does_not_count_as_empty() {
    assert_database_is_kept(|| Error::msg(format!("I/O error: {}", io::Error::from_raw_os_error(EIO))));
}

fn assert_database_is_kept(snapshot_error: fn() -> Error) {
    // The first snapshot measures the files at the start, and a later one saves them.
    for successes in [0, 1] {
        with_hosts(5, async |world, hosts| {
            Instance::start_all(&hosts[..3]).await?[0].store.apply("tea".into()).await?;
            put_database(&hosts[3], "late")?;
            let files = directory(&hosts[3], "engine");
            let ledger = Ledger::open(files.clone())?;
            let snapshots = Shared::<usize>::default();
            let hook: Hook = Arc::new(move |method| {
                let fails = method == "snapshot"
                    && snapshots.with(|count| std::mem::replace(count, *count + 1)) >= successes;
                if fails { Err(snapshot_error()) } else { Ok(()) }
            });
            ledger.hook.with(|slot| *slot = Some(hook));
            let entries = ledger.entries.clone();
            let _late = Instance::start_with(&hosts[3], 3, ledger).await;
            world.sleep(20 * SECOND).await;
            assert_eq!(entries.get(), ["late"]);
            Ok(())
        });
    }
}
