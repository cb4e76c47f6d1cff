//! Tests data directories that have lost their log, are copies, or are shared between nodes.

use crate::bad_data::{Other, book, directory, files, ledger, lines, path};
use crate::common::ArcRuntime;
use devts::NodeId;
use devts::data::{DataError, Identity, Journal, Owner};
use devts::errors::JoinError;
use devts_sim::{Rng, World};
use futures_util::future::join;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const MANIFEST: &str = "devts.manifest";

in_virtual_time!(
    node_refuses_a_directory_that_has_lost_its_log,
    copy_of_a_running_nodes_directory_is_reported_and_not_retryable,
    copy_does_not_replace_an_original_that_stops_during_its_join,
    successor_in_the_same_directory_is_no_copy,
    second_kind_of_node_in_one_directory_fails_without_waiting,
);

fn machine() -> ArcRuntime {
    Arc::new(World::new(1).machine("n1"))
}

fn open(runtime: &ArcRuntime, path: &Path) -> Result<Journal, DataError> {
    let owner = Owner { cluster: String::new(), kind: "test".into(), node: None };
    let new = Identity { node: NodeId::new(1).unwrap(), disk: 2 };
    Journal::open(runtime.disk(path).unwrap(), &owner, new).map(|(journal, _)| journal)
}

fn read(runtime: &ArcRuntime, path: &Path, name: &str) -> (String, Vec<u8>) {
    (name.into(), runtime.disk(path).unwrap().read(name).unwrap())
}

async fn node_refuses_a_directory_that_has_lost_its_log(runtime: ArcRuntime) {
    let original = path();
    let node = ledger(&runtime, &[], &original).await.unwrap();
    book(&node, 0..5).await;
    node.stop().await.unwrap();
    for survivor in ["README", "reserve", MANIFEST] {
        let copy = directory(&runtime, &vec![read(&runtime, &original, survivor)]);
        // A refusal must not turn the directory into a new one.
        for _ in 0..2 {
            let error = ledger(&runtime, &[], &copy).await.map(drop).unwrap_err();
            assert!(matches!(error, JoinError::Data { source: DataError::Incomplete { .. }, .. }), "{error}");
            assert!(error.to_string().contains("`log-") && !error.is_retryable(), "{error}");
        }
    }
}

#[test]
fn unfinished_files_of_a_used_journal_are_not_a_new_directory() {
    let runtime = machine();
    let original = path();
    let mut journal = open(&runtime, &original).unwrap();
    journal.push(b"record");
    journal.commit().unwrap();
    let (_, log) = read(&runtime, &original, "log-0");
    for (name, content) in [("log-0.new", log), ("log-3.new", vec![]), ("state-1.new", vec![])] {
        let copy = directory(&runtime, &vec![(name.into(), content)]);
        assert!(matches!(open(&runtime, &copy), Err(DataError::Incomplete { .. })), "{name}");
    }
}

#[test]
fn interrupted_first_start_still_starts() {
    let runtime = machine();
    let original = path();
    drop(open(&runtime, &original).unwrap());
    let (_, header) = read(&runtime, &original, "log-0");
    for written in 0..=header.len() {
        let left = vec![("lock".into(), vec![]), ("log-0.new".into(), header[..written].to_vec())];
        open(&runtime, &directory(&runtime, &left)).unwrap();
    }
}

#[test]
fn power_loss_after_a_successful_or_failed_first_start_still_starts() {
    for seed in 0..200 {
        let machine = World::new(seed).machine("n1");
        let disk = machine.disk();
        let runtime: ArcRuntime = Arc::new(machine);
        match seed % 3 {
            0 => disk.fail_next_sync(),
            1 => disk.set_capacity(Some(seed)),
            _ => {}
        }
        drop(open(&runtime, "data".as_ref()));
        disk.crash(&mut Rng::new(seed));
        disk.set_capacity(None);
        open(&runtime, "data".as_ref()).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

#[test]
fn readme_of_the_user_does_not_prevent_a_first_start() {
    let runtime = machine();
    let path = directory(&runtime, &vec![("README".into(), b"Mount point for orders".to_vec())]);
    open(&runtime, &path).unwrap();
}

/// The copied segments form a consistent journal. Only the manifest reveals that a later segment is missing.
#[test]
fn copy_without_the_newest_segment_is_refused() {
    let runtime = machine();
    let original = path();
    let mut journal = open(&runtime, &original).unwrap();
    drop(journal.checkpoint().unwrap());
    journal.push(b"acknowledged");
    journal.commit().unwrap();
    let copy = ["log-0", MANIFEST].map(|name| read(&runtime, &original, name));
    let error = open(&runtime, &directory(&runtime, &copy.into())).unwrap_err();
    assert!(matches!(&error, DataError::Incomplete { file } if file == "log-1"), "{error}");
}

/// After a rollback, a build before 0.1.0 adds segments without updating the manifest.
#[test]
fn stale_or_damaged_manifest_does_not_prevent_a_start() {
    let runtime = machine();
    let original = path();
    let mut journal = open(&runtime, &original).unwrap();
    let (_, stale) = read(&runtime, &original, MANIFEST);
    journal.checkpoint().unwrap().store(b"state").unwrap();
    let damaged = (0..stale.len()).map(|index| {
        let mut manifest = stale.clone();
        manifest[index] ^= 0x40;
        manifest
    });
    for manifest in damaged.chain([stale.clone(), Vec::new()]) {
        let mut copy = files(&runtime, &original);
        copy.push((MANIFEST.into(), manifest));
        open(&runtime, &directory(&runtime, &copy)).unwrap();
    }
}

/// Every later release must read these bytes.
#[test]
fn manifest_format_is_stable() {
    const SAMPLE: &[u8] = b"\x01\0\0\0\0\0\0\0devts 1\x0a\x16\0\0\0\xbd\xd5\xc5\x28\xb7r\xe5\xdf\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\0\x04test";
    let runtime = machine();
    let original = path();
    drop(open(&runtime, &original).unwrap().checkpoint().unwrap());
    let (_, written) = read(&runtime, &original, MANIFEST);
    assert_eq!(written.escape_ascii().to_string(), SAMPLE.escape_ascii().to_string());
    let error = open(&runtime, &directory(&runtime, &vec![(MANIFEST.into(), SAMPLE.into())])).unwrap_err();
    assert!(matches!(&error, DataError::Incomplete { file } if file == "log-1"), "{error}");
}

async fn copy_of_a_running_nodes_directory_is_reported_and_not_retryable(runtime: ArcRuntime) {
    let other = ledger(&runtime, &[], &path()).await.unwrap();
    let seeds = [other.address()];
    let original = path();
    let node = ledger(&runtime, &seeds, &original).await.unwrap();
    book(&node, 0..5).await;
    let copy = directory(&runtime, &files(&runtime, &original));

    let error = ledger(&runtime, &seeds, &copy).timeout(Duration::from_secs(5)).await.map(drop).unwrap_err();
    let JoinError::Data { directory, source: DataError::Copied { address } } = &error else {
        panic!("{error}")
    };
    assert_eq!((directory, *address), (&copy, node.address()));
    assert!(!error.is_retryable() && error.to_string().contains("is a copy"), "{error}");
    assert_eq!(lines(&node).await, (0..5).collect());

    // With an explicitly configured id, the running process could be a predecessor with its own disk, so the
    // error is retryable.
    let successor = ledger(&runtime, &seeds, &path()).node_id(node.id()).timeout(Duration::from_secs(5));
    let error = successor.await.map(drop).unwrap_err();
    assert!(matches!(error, JoinError::IdInUse { .. }) && error.is_retryable(), "{error}");

    // A supervisor keeps restarting the clone, also while the original is down.
    node.stop().await.unwrap();
    let error = ledger(&runtime, &seeds, &copy).await.map(drop).unwrap_err();
    assert!(error.to_string().contains("delete the file `copy-of-another-node`"), "{error}");
    runtime.disk(&copy).unwrap().remove("copy-of-another-node").unwrap();
    ledger(&runtime, &seeds, &copy).await.unwrap().stop().await.unwrap();
    other.stop().await.unwrap();
}

async fn copy_does_not_replace_an_original_that_stops_during_its_join(runtime: ArcRuntime) {
    let other = ledger(&runtime, &[], &path()).await.unwrap();
    let seeds = [other.address()];
    let original = path();
    let node = ledger(&runtime, &seeds, &original).await.unwrap();
    let copy = directory(&runtime, &files(&runtime, &original));
    book(&node, 0..5).await;

    let stop = async {
        runtime.sleep(Duration::from_millis(500)).await;
        node.stop().await.unwrap();
    };
    let (joined, ()) = join(ledger(&runtime, &seeds, &copy).into_future(), stop).await;
    for joined in [joined, ledger(&runtime, &seeds, &copy).await] {
        let error = joined.map(drop).expect_err("the copy has joined");
        assert!(matches!(error, JoinError::Data { source: DataError::Copied { .. }, .. }), "{error}");
    }
    let node = ledger(&runtime, &seeds, &original).await.unwrap();
    assert_eq!(lines(&node).await, (0..5).collect());
}

async fn successor_in_the_same_directory_is_no_copy(runtime: ArcRuntime) {
    let other = ledger(&runtime, &[], &path()).await.unwrap();
    let seeds = [other.address()];
    let path = path();
    let mut node = ledger(&runtime, &seeds, &path).await.unwrap();
    // The successor polls the directory's lock, so it meets its predecessor at various steps of the stop.
    for millis in (0..200).step_by(11) {
        let stop = async {
            runtime.sleep(Duration::from_millis(millis)).await;
            node.stop().await.unwrap();
        };
        node = join(ledger(&runtime, &seeds, &path).into_future(), stop).await.0.unwrap();
    }
}

async fn second_kind_of_node_in_one_directory_fails_without_waiting(runtime: ArcRuntime) {
    let path = path();
    let first = ledger(&runtime, &[], &path).await.unwrap();
    let started = runtime.now();
    let error = devts::join((), Other).runtime(runtime.clone()).data(&path).await.map(drop).unwrap_err();
    assert!(runtime.now() - started < Duration::from_secs(1), "in virtual time");
    let JoinError::Data { source: DataError::Shared { kind }, .. } = &error else { panic!("{error}") };
    assert_eq!(kind, "ledger");
    assert!(!error.is_retryable() && error.to_string().contains("its own directory"), "{error}");
    first.stop().await.unwrap();
}
