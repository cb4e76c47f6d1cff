//! Tests of the steps that the log passes to the journal writer.

use super::buffer::MAX_BUFFERED;
use super::{Log, Step};
use crate::data::record::{Records, StoredState};
use crate::data::{Found, Recovered};
use bytes::Bytes;
use devts_proto::claim::TypeEntry;
use devts_proto::{Life, NodeId};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Wake, Waker};

fn read(records: &[u8]) -> Recovered {
    let commits = vec![Bytes::copy_from_slice(records)];
    Recovered::read(Found { state: None, commits }).expect("all records should parse")
}

#[test]
fn log_is_idle_only_after_all_checkpoints_complete() {
    let log = Log::after(&Recovered::default());
    for _ in 0..2 {
        log.cut(Records::default());
        log.store(StoredState::default(), true);
        assert!(log.take().needs_fsync, "a checkpoint should be pending");
        log.written(Some(0), false);
    }
    log.stored(true);
    assert!(!log.is_idle(), "the second state is still being stored");
    log.stored(true);
    assert!(log.is_idle());
}

/// Without the wakeup, no handler would run until the disk has free space again.
#[test]
fn dispatch_is_woken_after_each_write_to_a_full_disk() {
    struct Woken(AtomicBool);
    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Relaxed);
        }
    }
    let woken = Arc::new(Woken(AtomicBool::new(false)));
    let log = Log::after(&Recovered::default());
    let waker = Waker::from(woken.clone());
    let me = Life { node: NodeId::new(1).unwrap(), boot: 7 };
    let mut capacity = pin!(log.wait_for_capacity());
    let mut is_ready = || capacity.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
    log.joined(me);
    log.emitted(1, &vec![7; MAX_BUFFERED], None);
    assert!(!is_ready());
    // Dispatch rechecks the buffer before the journal writer has taken the records.
    log.written(None, true);
    assert!(woken.0.swap(false, Relaxed) && !is_ready());
    assert!(log.take().needs_fsync, "records should be pending");
    log.written(None, true);
    assert!(woken.0.load(Relaxed) && is_ready());
}

/// Thousands of short-lived clients may have connected, and their types would bloat every checkpoint.
#[test]
fn checkpoint_omits_types_of_peers_without_events() {
    let life = |node| Life { node: NodeId::new(node).unwrap(), boot: 7 };
    let entry = TypeEntry { name: "a".into(), version: 1, shape: 3, codec: 0 };
    let log = Log::after(&Recovered::default());
    log.joined(life(1));
    (2..100).for_each(|node| log.types(life(node), 0, std::slice::from_ref(&entry)));
    log.cut(Records::default());
    log.store(StoredState::default(), true);
    log.handled((life(7), 1, 1), b"event");
    let steps = log.take().steps;
    let [Step::Cut, Step::Records(_), Step::State(state), Step::Records(records)] = &steps[..] else {
        panic!("{steps:?}")
    };
    let state = StoredState::decode(Bytes::copy_from_slice(state));
    assert_eq!(state.expect("the state should decode").event_set.listed, [(life(1), 0)].into());
    assert_eq!(read(records).types, [(life(7), vec![entry])].into());
}

#[test]
fn types_learned_on_a_full_disk_are_recorded_later() {
    let life = |node| Life { node: NodeId::new(node).unwrap(), boot: 7 };
    let entry = |name: &str| TypeEntry { name: name.into(), version: 1, shape: 3, codec: 0 };
    let log = Log::after(&Recovered::default());
    log.joined(life(1));
    log.types(life(2), 0, &[entry("a")]);
    log.written(None, true);
    log.types(life(2), 1, &[entry("b")]);
    log.written(Some(0), false);
    log.types(life(2), 2, &[entry("c")]);
    log.handled((life(2), 1, 1), b"event");
    let steps = log.take().steps;
    let [Step::Records(bytes)] = &steps[..] else { panic!("{steps:?}") };
    assert_eq!(read(bytes).types, [(life(2), ["a", "b", "c"].map(entry).to_vec())].into());
}

#[test]
fn state_of_a_superseded_checkpoint_is_discarded() {
    let state = |schema: &str| StoredState { schema: schema.into(), ..StoredState::default() };
    let log = Log::after(&Recovered::default());
    log.cut(Records::default());
    let first = log.await_state();
    assert!(log.defer_checkpoint() && log.checkpoint_len().is_none());
    log.cut(Records::default());
    let second = log.await_state();
    log.complete_checkpoint(first, state("first"));
    log.complete_checkpoint(second, state("second"));
    let buffer = crate::sync::lock(&log.buffer);
    let [Step::Cut, Step::Records(_), Step::Cut, Step::Records(_), Step::State(stored)] = &buffer.steps[..]
    else {
        panic!("{:?}", buffer.steps)
    };
    assert_eq!((stored, buffer.storing), (&state("second").encode(), 1));
}

#[test]
fn replicas_reach_the_checkpoint_threshold_at_different_times() {
    let mut thresholds = [1, 2, 3].map(|node| {
        let log = Log::after(&Recovered::default());
        log.joined(Life { node: NodeId::new(node).unwrap(), boot: 7 });
        (1..).find(|number| {
            log.emitted(*number, &[0; 64 << 10], None);
            log.needs_checkpoint()
        })
    });
    thresholds.sort_unstable();
    assert_eq!(thresholds, [Some(202), Some(217), Some(241)]);
}
