//! Measures the disk space of a process's data directory, including the files that `du` does not see.

use crate::Result;
use std::collections::BTreeMap;
use std::fs::{metadata, read_dir, read_link};
use std::path::Path;

/// Returns the bytes allocated to the files in `directory`, and to those that were unlinked from it but that
/// `process` still has open, such as scratch files. The path must be canonical.
pub(super) fn used(process: u32, directory: &Path) -> Result<u64> {
    let named = read_dir(directory)?.flatten().map(|entry| entry.path());
    let descriptors = read_dir(format!("/proc/{process}/fd"))?.flatten().map(|entry| entry.path());
    let open = descriptors.filter(|link| read_link(link).is_ok_and(|target| target.starts_with(directory)));
    // A file can be both named and open, and can vanish at any time.
    let by_inode: BTreeMap<u64, u64> =
        named.chain(open).filter_map(|path| inode_and_bytes(&metadata(path).ok()?)).collect();
    Ok(by_inode.values().sum())
}

#[cfg(unix)]
fn inode_and_bytes(file: &std::fs::Metadata) -> Option<(u64, u64)> {
    use std::os::unix::fs::MetadataExt;
    file.is_file().then(|| (file.ino(), file.blocks() * 512))
}

#[cfg(not(unix))]
fn inode_and_bytes(_: &std::fs::Metadata) -> Option<(u64, u64)> {
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use devts_harness::Directory;
    use std::fs::File;
    use std::io::Write;

    #[test]
    fn open_file_counts_once_until_it_is_unlinked_and_closed() {
        let directory = Directory::new("disk-space");
        let path = directory.path().canonicalize().unwrap();
        let used = || super::used(std::process::id(), &path).unwrap();
        let mut file = File::create(path.join("scratch")).unwrap();
        file.write_all(&vec![7; 1 << 20]).unwrap();
        file.sync_all().unwrap();
        let named = used();
        assert!((1..2 << 20).contains(&named), "{named}");
        std::fs::remove_file(path.join("scratch")).unwrap();
        assert_eq!(used(), named);
        drop(file);
        assert_eq!(used(), 0);
    }
}
