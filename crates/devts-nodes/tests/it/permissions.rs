//! Tests that only the user of a process can read its data.

#![cfg(unix)]

use devts::{Process, Result};
use devts_nodes::Services;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// Returns a path that no other test uses.
fn path() -> PathBuf {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let name = format!("devts-permissions-{}-{}", std::process::id(), NUMBER.fetch_add(1, Relaxed));
    std::env::temp_dir().join(name)
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Returns the directories of the nodes, and their files.
fn content(data: &Path) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let list = |directory: &Path| fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let directories: Vec<PathBuf> = list(data).collect();
    let files: Vec<PathBuf> = directories.iter().flat_map(|directory| list(directory)).collect();
    assert!(directories.len() == 2 && files.len() >= 8, "{files:?}");
    (directories, files)
}

fn assert_modes(paths: &[PathBuf], expected: u32) {
    paths.iter().for_each(|path| assert_eq!(mode(path), expected, "{}", path.display()));
}

async fn start_and_stop(process: &Process) -> Result {
    Services::start(process).await?.store().put("key", "value").await?;
    process.stop().await
}

#[test]
fn new_directories_and_files_are_private() -> Result {
    devts::block_on(async {
        let parent = path();
        for process in [Process::temporary()?, Process::new(()).with_data(parent.join("shop"))] {
            start_and_stop(&process).await?;
            let data = process.data_dir()?;
            let (directories, files) = content(&data);
            assert_modes(&[data], 0o700);
            assert_modes(&directories, 0o700);
            assert_modes(&files, 0o600);
        }
        Ok(fs::remove_dir_all(parent)?)
    })
}

#[test]
fn start_closes_own_files_and_directories_to_other_users_and_changes_nothing_else() -> Result {
    devts::block_on(async {
        let first = Process::temporary()?;
        start_and_stop(&first).await?;
        let data = first.data_dir()?;
        let (directories, mut files) = content(&data);
        directories.iter().for_each(|directory| set_mode(directory, 0o755));
        files.iter().for_each(|file| set_mode(file, 0o644));
        let shared_with_group = data.join("queues/lock");
        set_mode(&shared_with_group, 0o660);
        let notes = data.join("kv/notes");
        fs::write(&notes, "not written by devts")?;
        set_mode(&notes, 0o644);

        let second = Process::new(()).with_data(&data);
        Services::start(&second).await?;
        files.retain(|file| file.exists() && *file != shared_with_group);
        assert_modes(&files, 0o600);
        assert_modes(&directories, 0o700);
        assert_eq!([mode(&shared_with_group), mode(&notes)], [0o660, 0o644]);
        second.stop().await
    })
}
