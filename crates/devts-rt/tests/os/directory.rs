//! Tests the real directory.

use devts_harness::Directory;
use devts_rt::Disk;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

fn disk() -> (Directory, Arc<dyn Disk>) {
    let directory = Directory::new("rt");
    let disk = devts_rt::directory(directory.path()).unwrap();
    (directory, disk)
}

#[test]
fn concurrent_reads_and_writes_keep_their_offsets() {
    const LEN: usize = 3000;
    let (_directory, disk) = disk();
    let file = disk.open("file").unwrap();
    file.set_len(LEN as u64).unwrap();
    let is_written = AtomicBool::new(false);
    let read_until_written = || {
        while !is_written.load(Ordering::SeqCst) {
            assert_eq!(file.read().unwrap().len(), LEN);
        }
    };
    thread::scope(|scope| {
        scope.spawn(read_until_written);
        scope.spawn(read_until_written);
        let written = (0..LEN as u64).try_for_each(|offset| file.write_at(offset, &[1]));
        is_written.store(true, Ordering::SeqCst);
        written.unwrap();
    });
    assert!(file.read().unwrap() == [1; LEN], "a write has been misplaced");
}

#[test]
fn volume_has_a_size_and_free_space() {
    let (_directory, disk) = disk();
    let space = disk.space().unwrap();
    assert!((1..=space.total).contains(&space.available), "{space:?}");
}

#[test]
fn name_of_a_removed_file_is_free_while_the_file_is_open() {
    let (directory, disk) = disk();
    let old = disk.open("file").unwrap();
    old.write_at(0, b"old").unwrap();
    disk.remove("file").unwrap();
    assert_eq!(disk.list().unwrap(), [""; 0]);
    disk.open("file").unwrap().write_at(0, b"new").unwrap();
    assert_eq!((old.read().unwrap(), disk.read("file").unwrap()), (b"old".into(), b"new".into()));
    drop(old);
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[cfg(target_os = "linux")]
#[test]
fn denied_operation_names_its_files() {
    use std::os::unix::fs::PermissionsExt;
    let (directory, disk) = disk();
    drop(disk.open("old").unwrap());
    let set_mode =
        |mode| std::fs::set_permissions(directory.path(), PermissionsExt::from_mode(mode)).unwrap();
    set_mode(0o000);
    let denied = thread::spawn(move || {
        // Permissions do not restrict root. This changes only the user of this thread, and fails for others.
        _ = rustix::thread::set_thread_uid(rustix::thread::Uid::from_raw(65534));
        [
            (disk.open("old").map(drop), vec!["old"]),
            (disk.open_read_only("old").map(drop), vec!["old"]),
            (disk.read("old").map(drop), vec!["old"]),
            (disk.lock("old").map(drop), vec!["old"]),
            (disk.remove("old"), vec!["old"]),
            (disk.rename("old", "new"), vec!["old", "new"]),
            (disk.list().map(drop), vec![]),
            (disk.sync(), vec![]),
        ]
    });
    let denied = denied.join().unwrap();
    set_mode(0o700);
    for (result, names) in denied {
        let error = result.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::PermissionDenied);
        let paths = names.iter().map(|name| directory.path().join(name)).chain([directory.path().into()]);
        paths.for_each(|path| assert!(error.to_string().contains(path.to_str().unwrap()), "{error}"));
    }
}

#[cfg(windows)]
mod virus_scanner {
    use super::*;
    use std::os::windows::fs::OpenOptionsExt;
    use std::time::Duration;

    /// Opens a file so that no other handle can use it.
    fn hold(directory: &Directory, name: &str) -> std::fs::File {
        std::fs::File::options().read(true).share_mode(0).open(directory.path().join(name)).unwrap()
    }

    #[test]
    fn operations_wait_until_a_file_is_released() {
        let operations: [fn(&dyn Disk) -> std::io::Result<()>; 7] = [
            |disk| disk.open("held").map(drop),
            |disk| disk.open_read_only("held").map(drop),
            |disk| disk.read("held").map(drop),
            |disk| disk.lock("held").map(drop),
            |disk| disk.remove("held"),
            |disk| disk.rename("held", "other"),
            |disk| disk.rename("other", "held"),
        ];
        for (index, operation) in operations.into_iter().enumerate() {
            let (directory, disk) = disk();
            ["held", "other"].into_iter().for_each(|name| drop(disk.open(name).unwrap()));
            let held = hold(&directory, "held");
            thread::spawn(move || {
                thread::sleep(Duration::from_millis(200));
                drop(held);
            });
            operation(&*disk).unwrap_or_else(|error| panic!("operation {index}: {error}"));
        }
    }

    #[test]
    fn wait_for_a_file_that_is_never_released_ends() {
        let (directory, disk) = disk();
        drop(disk.open("held").unwrap());
        let _held = hold(&directory, "held");
        disk.remove("held").unwrap_err();
        assert_eq!(disk.list().unwrap(), ["held"]);
    }
}

#[test]
fn no_name_leads_out_of_the_directory() {
    let (directory, outer) = disk();
    outer.open("secret").unwrap().write_at(0, b"private").unwrap();
    let inner = devts_rt::directory(&directory.path().join("inner")).unwrap();
    inner.open("own").unwrap();
    for name in ["../secret", directory.path().join("secret").to_str().unwrap()] {
        let results = [
            inner.read(name).map(drop),
            inner.open_read_only(name).map(drop),
            inner.open(name).map(drop),
            inner.lock(name).map(drop),
            inner.make_private(name),
            inner.rename("own", name),
            inner.rename(name, "own"),
            inner.remove(name),
        ];
        assert_eq!(
            results.map(|result| result.map_err(|error| error.kind())),
            [Err(ErrorKind::InvalidInput); 8]
        );
    }
    assert_eq!(outer.read("secret").unwrap(), b"private");
}
