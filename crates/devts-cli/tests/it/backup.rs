//! Tests how `devts backup` writes its output file.

use crate::cluster::{failure, text};
use crate::kv::store_node;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};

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
