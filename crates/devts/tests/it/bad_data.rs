//! Tests data directories that a node cannot use as they are: owned by another node, corrupted, outdated, or
//! not a directory at all.

use crate::common::bookkeeping::{Book, Booked, Ledger};
use crate::common::{ArcRuntime, until};
use devts::data::{DataError, Identity, Journal, Owner};
use devts::errors::JoinError;
use devts::{Builder, Node, NodeHandle, NodeId};
use devts_fixtures::error_chain;
use devts_sim::World;
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

on_every_runtime!(
    foreign_directory_error_names_both_owners_and_the_fix,
    locked_directory_is_refused_after_the_join_timeout,
);

in_virtual_time!(
    data_directory_contains_a_readme,
    take_over_file_reassigns_data_to_another_cluster_kind_or_node,
    corrupted_directory_is_refused_or_repaired_from_peers,
    outdated_backup_is_replaced_by_the_state_of_peers,
    diverged_backups_of_one_node_are_merged,
);

/// Returns a path that is unique to the caller. On a simulated machine it refers to the simulated disk.
pub(crate) fn path() -> PathBuf {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let name = format!("devts-bad-data-{}-{}", std::process::id(), NUMBER.fetch_add(1, Relaxed));
    std::env::temp_dir().join(name)
}

pub(crate) fn ledger(runtime: &ArcRuntime, seeds: &[SocketAddr], path: &Path) -> Builder<Ledger> {
    devts::join(seeds, Ledger::default()).runtime(runtime.clone()).data(path)
}

pub(crate) async fn book(node: &NodeHandle<Ledger>, lines: std::ops::Range<u64>) {
    for line in lines {
        node.request(node.id(), Book(line)).await.unwrap();
    }
}

pub(crate) async fn lines(node: &NodeHandle<Ledger>) -> BTreeSet<u64> {
    node.with(|ledger, _| ledger.0.clone()).await.unwrap()
}

/// Asserts that the join failed with a data error, and returns the message without the directory prefix.
fn refused<T>(joined: Result<T, JoinError>, path: &Path) -> String {
    match joined {
        Err(error @ JoinError::Data { .. }) => {
            let line = error_chain(error);
            let (prefix, what) = line.split_at(format!("data in {}: ", path.display()).len());
            assert_eq!(prefix, format!("data in {}: ", path.display()));
            what.to_owned()
        }
        Err(error) => panic!("unexpected error: {error}"),
        Ok(_) => panic!("the join should have failed"),
    }
}

type Files = Vec<(String, Vec<u8>)>;

/// Reads the log segments and checkpoints of a data directory, skipping other files such as the reserve.
pub(crate) fn files(runtime: &ArcRuntime, path: &Path) -> Files {
    let disk = runtime.disk(path).unwrap();
    let names = disk.list().unwrap().into_iter().filter(|name| name.contains('-'));
    names.map(|name| (name.clone(), disk.open(&name).unwrap().read().unwrap())).collect()
}

/// Creates a new directory that contains `files`.
pub(crate) fn directory(runtime: &ArcRuntime, files: &Files) -> PathBuf {
    let path = path();
    let disk = runtime.disk(&path).unwrap();
    for (name, content) in files {
        disk.open(name).unwrap().write_at(0, content).unwrap();
    }
    path
}

pub(crate) struct Other;

#[devts::node("other")]
impl Node for Other {
    #[snapshot]
    fn snapshot(&self) -> u8 {
        0
    }
    #[restore]
    fn restore(&mut self, _: u8) {}
}

async fn foreign_directory_error_names_both_owners_and_the_fix(runtime: ArcRuntime) {
    let path = path();
    let id = |id| NodeId::new(id).unwrap();
    let original = || ledger(&runtime, &[], &path).node_id(id(7)).cluster("shop");
    original().await.unwrap().stop().await.unwrap();

    assert_eq!(
        refused(original().cluster("bank").await, &path),
        r#"the data belongs to cluster "shop", but this node has cluster "bank": use another directory, or change the cluster. To take over the data, create an empty file `take-over` in the directory"#
    );
    let other = devts::join((), Other).runtime(runtime.clone()).cluster("shop").data(&path);
    assert_eq!(
        refused(other.await, &path),
        r#"the data belongs to kind "ledger", but this node has kind "other": use another directory, or change the kind. To take over the data, create an empty file `take-over` in the directory"#
    );
    assert_eq!(
        refused(original().node_id(id(8)).await, &path),
        format!(
            "the data belongs to node id {}, but this node has node id {}: use another directory, or change the node id. To take over the data, create an empty file `take-over` in the directory",
            id(7),
            id(8)
        )
    );
    let disk = runtime.disk(&path).unwrap();
    for (name, _) in files(&runtime, &path) {
        disk.open(&name).unwrap().write_at(0, b"devts 2\n").unwrap();
    }
    assert_eq!(
        refused(original().await, &path),
        "the data has format 2, which is newer than this binary supports: use a newer version"
    );
    _ = fs::remove_dir_all(path);
}

/// The same ledger under a different kind.
#[derive(Default)]
struct Renamed(BTreeSet<u64>);

#[devts::node("accounts")]
impl Node for Renamed {
    #[on]
    fn booked(&mut self, Booked(line): Booked) {
        self.0.insert(line);
    }
    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        self.0.clone()
    }
    #[restore]
    fn restore(&mut self, lines: BTreeSet<u64>) {
        self.0 = lines;
    }
}

/// Each new owner gets the writes that the previous owner acknowledged. A `take-over` file is valid for one
/// start.
async fn take_over_file_reassigns_data_to_another_cluster_kind_or_node(runtime: ArcRuntime) {
    let path = path();
    let id = |id| NodeId::new(id).unwrap();
    let take_over = || _ = runtime.disk(&path).unwrap().open("take-over").unwrap();
    let node = ledger(&runtime, &[], &path).node_id(id(7)).await.unwrap();
    book(&node, 0..5).await;
    node.stop().await.unwrap();

    let named = || ledger(&runtime, &[], &path).node_id(id(7)).cluster("shop");
    refused(named().await, &path);
    take_over();
    let node = named().await.unwrap();
    assert_eq!(lines(&node).await, (0..5).collect());
    book(&node, 5..10).await;
    node.stop().await.unwrap();
    refused(ledger(&runtime, &[], &path).node_id(id(7)).await, &path);

    let other = || ledger(&runtime, &[], &path).node_id(id(8)).cluster("shop");
    refused(other().await, &path);
    take_over();
    let node = other().await.unwrap();
    assert_eq!((node.id(), lines(&node).await), (id(8), (0..10).collect()));
    book(&node, 10..15).await;
    node.stop().await.unwrap();

    let renamed = || devts::join((), Renamed::default()).runtime(runtime.clone()).cluster("shop").data(&path);
    refused(renamed().await, &path);
    take_over();
    for _ in 0..2 {
        let node = renamed().await.unwrap();
        assert_eq!(node.with(|ledger, _| ledger.0.clone()).await.unwrap(), (0..15).collect());
        node.stop().await.unwrap();
    }
}

async fn data_directory_contains_a_readme(runtime: ArcRuntime) {
    let path = path();
    for _ in 0..2 {
        ledger(&runtime, &[], &path).await.unwrap().stop().await.unwrap();
        let disk = runtime.disk(&path).unwrap();
        let text = String::from_utf8(disk.read("README").unwrap()).unwrap();
        assert!(
            ["devts", "`log-", "`state-", "stopped", "`take-over`"].iter().all(|word| text.contains(word))
        );
    }
}

async fn locked_directory_is_refused_after_the_join_timeout(runtime: ArcRuntime) {
    let path = path();
    let first = ledger(&runtime, &[], &path).await.unwrap();
    let second = ledger(&runtime, &[], &path).timeout(Duration::from_millis(300)).await;
    assert_eq!(
        refused(second, &path),
        "another node uses the directory: stop it, or give each node its own. Within one process, call `stop`: dropping a handle does not stop its node"
    );
    first.stop().await.unwrap();
    _ = fs::remove_dir_all(path);
}

/// Starts three nodes that all have the lines 0 to 9. The first node has both a checkpoint and a log on disk.
async fn group(runtime: &ArcRuntime) -> ([NodeHandle<Ledger>; 3], PathBuf) {
    let first = path();
    let second = ledger(runtime, &[], &path()).await.unwrap();
    let seeds = [second.address()];
    let third = ledger(runtime, &seeds, &path()).await.unwrap();
    let node = ledger(runtime, &seeds, &first).await.unwrap();
    book(&node, 0..5).await;
    node.stop().await.unwrap();
    let node = ledger(runtime, &seeds, &first).await.unwrap();
    book(&node, 5..10).await;
    for other in [&second, &third] {
        until(runtime, async || lines(other).await.len() == 10).await;
    }
    ([node, second, third], first)
}

async fn corrupted_directory_is_refused_or_repaired_from_peers(runtime: ArcRuntime) {
    let ([node, second, third], path) = group(&runtime).await;
    let intact = files(&runtime, &path);
    assert_eq!(intact.len(), 2, "a checkpoint and a log");
    node.stop().await.unwrap();
    let mut refusals = 0;
    let mut joins = 0;
    for (index, third, torn) in (0..12).map(|case| (case / 6, case % 3, case % 6 < 3)) {
        let mut files = intact.clone();
        let (name, content) = &mut files[index];
        let name = name.clone();
        let offset = content.len() * (2 * third + 1) / 6;
        match torn {
            true => content.truncate(offset),
            false => content[offset] ^= 1,
        }
        let path = directory(&runtime, &files);
        match ledger(&runtime, &[second.address()], &path).await {
            Ok(node) => {
                joins += 1;
                assert_eq!(lines(&node).await, (0..10).collect(), "{name}, byte {offset}");
                node.stop().await.unwrap();
            }
            joined => {
                refusals += 1;
                let text = refused(joined, &path);
                assert!(text.starts_with(&format!("`{name}` is damaged at byte ")), "{text}");
                assert!(text.contains("move the directory away"), "{text}");
            }
        }
    }
    assert!(refusals > 0 && joins > 0);
    second.stop().await.unwrap();
    third.stop().await.unwrap();
}

async fn outdated_backup_is_replaced_by_the_state_of_peers(runtime: ArcRuntime) {
    let ([node, second, third], path) = group(&runtime).await;
    let copy = directory(&runtime, &files(&runtime, &path));
    book(&node, 10..20).await;
    node.stop().await.unwrap();
    book(&second, 20..30).await;
    let node = ledger(&runtime, &[second.address()], &copy).await.unwrap();
    assert_eq!(lines(&node).await, (0..30).collect());
    book(&node, 30..40).await;
    for other in [node, second, third] {
        until(&runtime, async || lines(&other).await == (0..40).collect()).await;
        other.stop().await.unwrap();
    }
}

async fn diverged_backups_of_one_node_are_merged(runtime: ArcRuntime) {
    let ([node, second, third], path) = group(&runtime).await;
    let old = directory(&runtime, &files(&runtime, &path));
    book(&node, 10..20).await;
    let new = directory(&runtime, &files(&runtime, &path));
    for node in [node, second, third] {
        node.stop().await.unwrap();
    }
    // Both backups have the same node id, so they cannot run together. A third node carries the older
    // backup's events over.
    let old = ledger(&runtime, &[], &old).await.unwrap();
    assert_eq!(lines(&old).await, (0..10).collect());
    book(&old, 30..35).await;
    let other = ledger(&runtime, &[old.address()], &self::path()).await.unwrap();
    old.stop().await.unwrap();
    let new = ledger(&runtime, &[other.address()], &new).await.unwrap();
    let all: BTreeSet<u64> = (0..20).chain(30..35).collect();
    for node in [new, other] {
        until(&runtime, async || lines(&node).await == all).await;
        node.stop().await.unwrap();
    }
}

/// Opens a journal after flipping a bit in each byte, and after truncating each file at each offset. Only a
/// truncated log can be a torn write from a power loss. Any other damage may affect acknowledged data and
/// must be refused.
#[test]
#[ignore = "slow"]
fn journal_refuses_corruption_but_tolerates_a_truncated_log() {
    let world = World::new(1);
    let runtime: ArcRuntime = Arc::new(world.machine("n1"));
    let owner = Owner { cluster: "shop".into(), kind: "ledger".into(), node: None };
    let new = Identity { node: NodeId::new(1).unwrap(), disk: 1 };
    let open = |path: &Path| Journal::open(runtime.disk(path).unwrap(), &owner, new);
    let pristine = path();
    let (mut journal, _) = open(&pristine).unwrap();
    journal.checkpoint().unwrap().store(b"the state").unwrap();
    for record in ["one", "two", "three"] {
        journal.push(record.as_bytes());
        journal.commit().unwrap();
    }
    drop(journal);
    let intact = files(&runtime, &pristine);
    for (index, (name, content)) in intact.iter().enumerate() {
        for (offset, torn) in (0..content.len()).flat_map(|offset| [(offset, false), (offset, true)]) {
            let mut files = intact.clone();
            match torn {
                true => files[index].1.truncate(offset),
                false => files[index].1[offset] ^= 1,
            }
            match open(&directory(&runtime, &files)) {
                Ok((_, found)) => {
                    assert!(torn && name.starts_with("log-"), "{name} is damaged at byte {offset}");
                    assert_eq!(found.state.as_deref(), Some(b"the state".as_slice()));
                    let records = ["one", "two", "three"];
                    assert!(found.commits.iter().zip(records).all(|(found, record)| *found == record));
                    assert!(found.commits.len() <= records.len());
                }
                Err(DataError::Damaged { file, .. }) => assert_eq!(file, *name),
                Err(DataError::Newer { .. }) => assert!(offset < 8, "{name}, byte {offset}"),
                Err(error) => panic!("{name}, byte {offset}: {error}"),
            }
        }
    }
}

/// The last segment ends with a torn write. Opening the journal normally truncates it, but a refused journal
/// must not be modified.
#[test]
fn data_from_a_newer_version_is_refused_and_left_unmodified() {
    let world = World::new(1);
    let runtime: ArcRuntime = Arc::new(world.machine("n1"));
    let owner = Owner { cluster: String::new(), kind: "ledger".into(), node: None };
    let new = Identity { node: NodeId::new(1).unwrap(), disk: 1 };
    let path = path();
    let (mut journal, _) = Journal::open(runtime.disk(&path).unwrap(), &owner, new).unwrap();
    journal.push(&[200, 3, 0, 0, 0, 1, 2, 3]); // a record of an unknown kind
    journal.commit().unwrap();
    drop(journal);
    let mut before = files(&runtime, &path);
    before[0].1.extend([7; 5]);
    let path = directory(&runtime, &before);
    let outcome = world.block_on(async {
        let text = refused(ledger(&runtime, &[], &path).await, &path);
        assert!(text.starts_with("the data has format 1, with records of a later version"), "{text}");
    });
    outcome.unwrap();
    assert_eq!(files(&runtime, &path), before);
}

#[test]
fn path_that_is_not_a_directory_is_refused() {
    let path = path();
    fs::write(&path, "a file").unwrap();
    for path in [path.clone(), path.join("below")] {
        let text = refused(start_and_stop(&path), &path);
        assert!(text.starts_with("the path is not a directory: configure a directory instead: "), "{text}");
    }
    assert_eq!(fs::read(&path).unwrap(), b"a file");
    fs::remove_file(&path).unwrap();

    let empty = start_and_stop(Path::new("")).map(drop).unwrap_err();
    assert_eq!(empty.to_string(), "`data` must be the path of a directory, and it is empty");
}

#[cfg(unix)]
#[test]
fn a_directory_without_permission_is_refused() {
    use std::os::unix::fs::PermissionsExt;
    let path = path();
    fs::create_dir(&path).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o500)).unwrap();
    if fs::write(path.join("probe"), "").is_ok() {
        eprintln!("skipped: the user of this test bypasses file permissions");
    } else {
        for (path, file) in [(path.clone(), "`lock`"), (path.join("below"), "the directory")] {
            let text = refused(start_and_stop(&path), &path);
            let expected =
                format!("cannot write {file}: grant this process write access, or use another directory: ");
            assert!(text.starts_with(&expected), "{text}");
        }
    }
    fs::remove_dir_all(path).unwrap();
}

/// Starts a node on the real file system and stops it again.
fn start_and_stop(path: &Path) -> Result<(), JoinError> {
    let joined = devts::block_on(async {
        let joined = devts::join((), Ledger::default()).data(path).await;
        if let Ok(node) = &joined {
            node.stop().await?;
        }
        Ok(joined.map(drop))
    });
    joined.unwrap()
}

/// Unrelated files are neither read nor modified, even if their names resemble those of the journal.
#[test]
fn unrelated_files_in_the_directory_are_left_alone() {
    let path = path();
    fs::create_dir(&path).unwrap();
    let others = ["log-01", "log-+2", "state-of-affairs", "settings.new", "log-x.new"];
    others.iter().for_each(|name| fs::write(path.join(name), name).unwrap());
    for _ in 0..2 {
        start_and_stop(&path).unwrap();
    }
    others.iter().for_each(|name| assert_eq!(fs::read(path.join(name)).unwrap(), name.as_bytes()));
    fs::remove_dir_all(path).unwrap();
}
