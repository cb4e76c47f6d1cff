//! Tests how `devts backup` writes its output file, its exit code, and how a backup passes through pipes.

use crate::cluster::{Member, command, failure, text};
use crate::stores::store_node;
use devts_fixtures::nodes::{Counter, Quiet};
use devts_harness::Child;
use devts_nodes::backup::Backup;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Stdio;

#[test]
fn backup_keeps_permissions_and_symbolic_links() {
    let directory = std::env::temp_dir().join(format!("devts-cli-backup-file-{}", std::process::id()));
    let member = store_node(&directory, 1, None);
    let port = member.port();
    let path = |name: &str| directory.join(name).display().to_string();

    // A chain of relative links whose target does not exist yet.
    fs::create_dir(path("archive")).unwrap();
    symlink("archive/current", path("latest")).unwrap();
    symlink("monday", path("archive/current")).unwrap();
    text(&["backup", &port, &path("latest")]);
    assert!(fs::read(path("archive/monday")).unwrap().starts_with(b"devts store"));
    assert_eq!(fs::metadata(path("archive/monday")).unwrap().permissions().mode() & 0o777, 0o600);

    for mode in [0o600, 0o664, 0o400] {
        fs::set_permissions(path("archive/monday"), Permissions::from_mode(mode)).unwrap();
        text(&["backup", &port, &path("latest")]);
        assert_eq!(fs::metadata(path("archive/monday")).unwrap().permissions().mode() & 0o777, mode);
    }
    assert_eq!(fs::read_dir(path("archive")).unwrap().count(), 2, "no temporary file remains");

    symlink("loop", path("loop")).unwrap();
    symlink("unmounted/file", path("nowhere")).unwrap();
    for link in ["loop", "nowhere"] {
        let (code, error) = failure(&["backup", &port, &path(link)]);
        assert_eq!((code, error.contains("cannot write the backup")), (1, true), "{error}");
    }
    for link in ["latest", "archive/current", "loop", "nowhere"] {
        assert!(directory.join(link).is_symlink(), "{link}");
    }
    member.kill();
    fs::remove_dir_all(directory).unwrap();
}

#[test]
fn backup_is_piped_into_a_restore_with_or_without_a_temporary_directory() {
    let root = std::env::temp_dir().join(format!("devts-cli-backup-pipe-{}", std::process::id()));
    let old = store_node(&root.join("old"), 1, None);
    let new = store_node(&root.join("new"), 2, None);
    fs::create_dir(root.join("present")).unwrap();
    for temporary in ["present", "absent"] {
        let devts = |arguments: &[&str]| {
            let mut command = command(arguments);
            command.env("TMPDIR", root.join(temporary));
            command
        };
        text(&["kv", "put", &old.port(), "key", temporary]);
        let mut backup = devts(&["backup", &old.port(), "/dev/stdout"])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut restore = devts(&["restore", &new.port(), "/dev/stdin", "--replace"]);
        restore.stdin(backup.stdout.take().unwrap()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut backup = Child::adopt("devts backup", backup);
        Child::adopt("devts restore", restore.spawn().unwrap()).wait_for_success().unwrap();
        backup.wait_for_success().unwrap();
        assert_eq!(text(&["kv", "get", &new.port(), "key"]).trim(), temporary);
    }
    assert_eq!(fs::read_dir(root.join("present")).unwrap().count(), 0);
    old.kill();
    new.kill();
    fs::remove_dir_all(root).unwrap();
}

#[test]
fn backup_fails_and_keeps_the_earlier_file_until_a_missing_kind_is_retired() {
    for is_killed in [true, false] {
        let root = std::env::temp_dir().join(format!("devts-cli-backup-missing-{}", std::process::id()));
        let store = store_node(&root, 1, None);
        let stateless = Member::run(2, Some(store.address()), Quiet);
        let counter = Member::of(devts::join(store.address(), Counter(0)).data(root.join("counter")));
        store.wait_for(3);
        store.wait_until_ready();
        let file = root.join("backup").display().to_string();
        let parts = || Backup::from_bytes(fs::read(&file).unwrap()).unwrap().parts().len();
        let backup = ["backup", &store.port(), &file];
        let retire = ["retire", &store.port(), "counter"];
        text(&backup);
        assert_eq!(parts(), 2);
        assert!(failure(&retire).1.contains("still runs `counter`"));

        if !is_killed {
            counter.block_on(counter.node.stop()).unwrap();
        }
        counter.kill();
        store.wait_for(2);
        let quickly = [&backup[..], &["--timeout", "2"]].concat();
        let (code, notes) = failure(&quickly);
        assert_eq!((code, parts()), (4, 2), "{notes}");
        assert!(notes.contains(&format!("`devts {}`", retire.join(" "))), "{notes}");
        text(&[&backup[..], &["--via", "raft-store"]].concat());
        assert_eq!(text(&retire), "retired counter\n");
        text(&backup);
        assert_eq!(parts(), 1);
        stateless.kill();
        store.kill();
        fs::remove_dir_all(root).unwrap();
    }
}
