//! Checks for `disk`, which keep a simulated disk as strict as the real one.

use super::tools::ArcRuntime;
use crate::Disk;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

/// A new directory, which is removed on drop if it is real.
struct Scratch {
    runtime: ArcRuntime,
    path: PathBuf,
}

impl Scratch {
    fn open(&self, name: &str) -> io::Result<Arc<dyn Disk>> {
        self.runtime.disk(&self.path.join(name))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        _ = std::fs::remove_dir_all(&self.path);
    }
}

/// Runs a check on the empty directory `data` inside a scratch directory.
fn with_disk(runtime: ArcRuntime, check: fn(&dyn Disk, &Scratch) -> io::Result<()>) {
    let mut random = [0; 8];
    runtime.fill_random(&mut random).expect("get random bytes");
    let path = std::env::temp_dir().join(format!("devts-conformance-{:x}", u64::from_le_bytes(random)));
    let scratch = Scratch { runtime, path };
    scratch.open("data").and_then(|disk| check(&*disk, &scratch)).expect("a valid operation has failed");
}

fn failure<T>(result: io::Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

pub(super) async fn disk_stores_bytes_at_offsets(runtime: ArcRuntime) {
    with_disk(runtime, |disk, _| {
        let file = disk.open("file")?;
        file.write_at(2, b"bc")?;
        file.write_at(0, b"a")?;
        file.write_at(99, b"")?;
        file.sync()?;
        assert_eq!(disk.open("file")?.read()?, b"a\0bc");
        file.set_len(3)?;
        file.set_len(5)?;
        assert_eq!((file.size()?, disk.read("file")?), (5, b"a\0b\0\0".to_vec()));
        assert_eq!(failure(file.read_into(4, &mut [0; 2])), Some(ErrorKind::UnexpectedEof));
        Ok(())
    });
}

pub(super) async fn disk_refuses_invalid_names(runtime: ArcRuntime) {
    with_disk(runtime, |disk, scratch| {
        disk.open("file")?;
        for name in ["", ".", "..", "new/", "missing/file", "file/below", "nul\0", &"x".repeat(256)] {
            assert!(disk.open(name).is_err(), "opened {name:?}");
            assert!(disk.read(name).is_err(), "read {name:?}");
            assert!(disk.lock(name).is_err(), "locked {name:?}");
            assert!(disk.remove(name).is_err(), "removed {name:?}");
            assert!(disk.rename("file", name).is_err(), "renamed a file to {name:?}");
        }
        assert_eq!(failure(disk.open("missing/file")), Some(ErrorKind::NotFound));
        assert!(scratch.open("data/file").is_err(), "opened a file as a directory");
        assert_eq!(disk.list()?, ["file"]);
        Ok(())
    });
}

pub(super) async fn disk_resolves_names_as_paths(runtime: ArcRuntime) {
    with_disk(runtime, |disk, scratch| {
        let inner = scratch.open("data/inner/")?;
        disk.open("inner/./file")?.write_at(0, b"inside")?;
        assert_eq!(inner.read("file")?, b"inside");
        assert_eq!(disk.list()?, ["inner"]);
        assert!(disk.open("inner").is_err(), "opened a directory as a file");
        assert_eq!(failure(inner.open("../outside")), Some(ErrorKind::InvalidInput));
        assert_eq!(disk.list()?, ["inner"]);
        assert_eq!(inner.list()?, ["file"]);
        Ok(())
    });
}

pub(super) async fn disk_refuses_writes_to_read_only_files(runtime: ArcRuntime) {
    with_disk(runtime, |disk, _| {
        assert_eq!(failure(disk.open_read_only("file")), Some(ErrorKind::NotFound));
        disk.open("file")?.write_at(0, b"abc")?;
        let file = disk.open_read_only("file")?;
        assert!(file.write_at(0, b"x").is_err() && file.set_len(0).is_err(), "changed a read-only file");
        assert_eq!(file.read()?, b"abc");
        Ok(())
    });
}

pub(super) async fn disk_renames_and_removes_open_files(runtime: ArcRuntime) {
    with_disk(runtime, |disk, _| {
        let file = disk.open("new")?;
        file.write_at(0, b"new")?;
        disk.open("old")?.write_at(0, b"replaced")?;
        disk.rename("new", "old")?;
        disk.sync()?;
        assert_eq!(disk.read("old")?, b"new");
        assert_eq!(failure(disk.rename("new", "old")), Some(ErrorKind::NotFound));
        disk.remove("old")?;
        assert_eq!(file.read()?, b"new");
        assert_eq!(failure(disk.remove("old")), Some(ErrorKind::NotFound));
        Ok(())
    });
}

pub(super) async fn disk_locks_exclusively(runtime: ArcRuntime) {
    with_disk(runtime, |disk, scratch| {
        let held = disk.lock("lock")?;
        assert_eq!(failure(scratch.open("data")?.lock("lock")), Some(ErrorKind::WouldBlock));
        drop(held);
        assert_eq!(disk.list()?, ["lock"]);
        disk.lock("lock").map(drop)
    });
}
