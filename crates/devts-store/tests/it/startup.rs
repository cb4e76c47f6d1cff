//! Tests of what a `Store` may find in its directory at startup: leftover files, another node's lock, and
//! backups.

use crate::directories::{Directory, start};
use devts::rt::Runtime;
use devts::sim::World;
use devts::{Error, Result};
use devts_fixtures::store::download;
use devts_fixtures::{error_chain, logs, with_world};
use devts_nodes::Kv;
use devts_store::{RemoteStore, Store, StoreHandle};
use std::fs;
use std::path::Path;
use std::time::Duration;

fn created(name: &str) -> Directory {
    let directory = Directory::new(&format!("startup-{name}"));
    fs::create_dir_all(&directory.0).unwrap();
    directory
}

/// Starts a store, writes a key and stops it. Returns whether the key already existed.
async fn visit(directory: &Path) -> Result<bool> {
    let node = start(directory).await?;
    let store = StoreHandle::from(node.clone());
    let existed = store.get("key").await?.is_some();
    store.put("key", "value").await?;
    node.stop().await?;
    Ok(existed)
}

async fn refusal(directory: &Path) -> String {
    error_chain(start(directory).await.unwrap_err())
}

#[test]
fn store_refuses_a_directory_that_has_lost_its_log() -> Result {
    let directory = created("lost-log");
    devts::block_on(async {
        visit(&directory.0).await?;
        // Without the manifest, the directory looks like one from before manifests existed.
        for lost in ["log-0", "devts.manifest"] {
            fs::remove_file(directory.0.join(lost))?;
            let error = refusal(&directory.0).await;
            assert!(error.contains("is missing") && error.contains("with an empty directory"), "{error}");
        }
        Ok(())
    })
}

#[test]
fn starting_empty_next_to_other_files_logs_a_warning() -> Result {
    logs::capture();
    devts::block_on(async {
        for (name, warns) in [("lock", true), ("log-3.gz", true), ("lost+found", false)] {
            let [store, kv] = ["store", "kv"].map(|kind| created(&format!("{kind}-{name}")));
            fs::write(store.0.join(name), "")?;
            fs::write(kv.0.join(name), "")?;
            visit(&store.0).await?;
            devts::join((), Kv::default()).data(&kv.0).await?.stop().await?;
            for directory in [store, kv] {
                let warning = format!("WARN starting without data in {}:", directory.0.display());
                assert_eq!(logs::contain(&warning), warns, "{warning}");
            }
        }
        Ok(())
    })
}

#[test]
fn store_on_a_real_disk_names_its_directory() -> Result {
    let directory = created("on-disk");
    devts::block_on(async {
        visit(&directory.0).await?;
        fs::remove_file(directory.0.join("log-0"))?;
        let store = Store::on(devts::rt::directory(&directory.0)?);
        let error = Error::from(devts::join((), store).expect(1).await.unwrap_err());
        let expected = format!("data in {}:", directory.0.display());
        assert!(error.chain().any(|cause| cause.to_string().contains(&expected)), "{error:?}");
        Ok(())
    })
}

#[test]
fn folder_named_backup_does_not_prevent_a_start() -> Result {
    let directory = created("backup-folder");
    fs::create_dir(directory.0.join("backup"))?;
    devts::block_on(async {
        assert!(!visit(&directory.0).await?);
        assert!(visit(&directory.0).await?);
        Ok(())
    })
}

#[cfg(unix)]
#[test]
fn unreadable_backup_fails_only_a_new_store() -> Result {
    let [new, existing] = ["link-new", "link-existing"].map(created);
    devts::block_on(async {
        visit(&existing.0).await?;
        for directory in [&new, &existing] {
            std::os::unix::fs::symlink("missing", directory.0.join("backup"))?;
        }
        assert!(visit(&existing.0).await?);
        let error = refusal(&new.0).await;
        assert!(error.contains("cannot read or write backup"), "{error}");
        Ok(())
    })
}

#[test]
fn sharing_a_directory_within_one_process_is_reported() -> Result {
    logs::capture();
    let directory = created("shared");
    devts::block_on(async {
        let kv = || devts::join((), Kv::default()).data(&directory.0);
        let first = kv().await?;
        let error = refusal(&directory.0).await;
        assert!(error.contains("give each node its own directory, even if"), "{error}");
        kv().timeout(Duration::from_secs(1)).await.unwrap_err();
        assert!(logs::contain(&format!("another node in this process uses {}", directory.0.display())));
        Ok(first.stop().await?)
    })
}

#[test]
fn errors_show_a_relative_path_as_absolute() -> Result {
    // The path leads to a file, so nothing is created in the source tree.
    let absolute = std::env::current_dir()?.join("Cargo.toml").display().to_string();
    let joined = devts::block_on(async { Ok(devts::join((), Kv::default()).data("Cargo.toml").await) })?;
    let error = joined.unwrap_err().to_string();
    assert!(error.contains(&absolute), "{error}");
    Ok(())
}

/// Runs a new store on its own simulated host, optionally restored from a backup. Returns a backup from
/// before its writes, and the versions of these writes.
async fn generation(world: &World, host: &str, backup: Option<&[u8]>) -> Result<(Vec<u8>, Vec<u64>)> {
    let machine = world.machine(host);
    let disk = Runtime::disk(&machine, "store".as_ref())?;
    if let Some(backup) = backup {
        disk.open("backup")?.write_at(0, backup)?;
    }
    let node = devts::join((), Store::on(disk)).runtime(machine).expect(1).await?;
    let store = StoreHandle::from(node.clone());
    let mut versions = vec![store.put("key", "value").await?];
    let backup = download(RemoteStore::new(&node, node.id())).await?;
    for _ in 0..3 {
        versions.push(store.put("key", "value").await?);
    }
    node.stop().await?;
    world.sleep(Duration::from_secs(1)).await;
    Ok((backup.into(), versions))
}

/// Fencing tokens are versions.
#[test]
fn versions_increase_across_restores_in_any_order() -> Result {
    with_world(1, async |world| {
        let (first, mut versions) = generation(world, "n1", None).await?;
        let (second, later) = generation(world, "n2", Some(&first)).await?;
        versions.extend(later);
        for (host, backup) in [("n3", &first), ("n4", &second), ("n5", &second), ("n6", &first)] {
            versions.extend(generation(world, host, Some(backup)).await?.1);
        }
        assert!(versions.is_sorted_by(|earlier, later| earlier < later), "{versions:?}");
        assert!(versions.iter().all(|version| *version < 1 << 53), "{versions:?}");
        Ok(())
    })
}
