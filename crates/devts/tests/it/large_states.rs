//! Tests of snapshots that are encoded in the background and restored in steps. Runs in virtual time.

use devts::errors::JoinError;
use devts::rt::{BoxFuture, Disk, Runtime, Transport, Work};
use devts::sim::World;
use devts::{Builder, Context, Node, NodeHandle, Result};
use devts_fixtures::{SECOND, forward, try_with_world};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize, Serializer};
use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// A list with this number cannot be encoded.
const POISON: u32 = 666;

thread_local! {
    /// How often a list has been encoded. A simulation runs on one thread.
    static ENCODINGS: Cell<u32> = const { Cell::new(0) };
}

/// A machine on which disk work takes `delay` longer if it encodes a list.
#[derive(Debug)]
struct Slow {
    machine: Arc<dyn Runtime>,
    delay: Duration,
}

impl Runtime for Slow {
    forward!(machine: name, spawn, sleep, now, wall, blocking, logging, fill_random, transport, disk);

    fn blocking_disk(&self, work: Work) -> BoxFuture<()> {
        let before = ENCODINGS.get();
        let done = self.machine.blocking_disk(work);
        let delay = self.machine.sleep(self.delay);
        Box::pin(async move {
            done.await;
            if ENCODINGS.get() > before {
                delay.await;
            }
        })
    }
}

#[derive(Deserialize)]
#[serde(transparent)]
struct List(Vec<u32>);

impl Serialize for List {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        assert!(!self.0.contains(&POISON), "planned");
        // `join` encodes samples of the type, which are shorter.
        ENCODINGS.set(ENCODINGS.get() + u32::from(self.0.starts_with(&[1, 2, 3])));
        self.0.serialize(serializer)
    }
}

#[derive(Default)]
struct Numbers {
    numbers: Vec<u32>,
    is_event_sourced: bool,
}

#[devts::node("numbers")]
impl Node for Numbers {
    async fn joined(&mut self, cx: &mut Context<Self>) -> Result {
        if self.is_event_sourced {
            cx.set_event_sourced();
        }
        Ok(())
    }

    #[snapshot(in_background)]
    fn snapshot(&self) -> List {
        List(self.numbers.clone())
    }

    /// Restores one number per step.
    #[restore(in_steps)]
    fn restore(&mut self, mut rest: List) -> Option<List> {
        self.numbers.extend(rest.0.drain(..rest.0.len().min(1)));
        Some(rest).filter(|rest| !rest.0.is_empty())
    }
}

fn run(delay: Duration, test: impl AsyncFnOnce(&World, Arc<dyn Runtime>) -> Result) {
    try_with_world(1, async |world| {
        let runtime = Arc::new(Slow { machine: Arc::new(world.machine("n1")), delay });
        test(world, runtime).await
    });
}

fn first(runtime: &Arc<dyn Runtime>, is_event_sourced: bool) -> Builder<Numbers> {
    devts::join((), Numbers { numbers: vec![1, 2, 3], is_event_sourced }).runtime(runtime.clone())
}

async fn join(
    runtime: &Arc<dyn Runtime>,
    donor: &NodeHandle<Numbers>,
) -> std::result::Result<Vec<u32>, JoinError> {
    let node = devts::join(donor.address(), Numbers::default()).runtime(runtime.clone()).must_join().await?;
    Ok(node.with(|node, _| node.numbers.clone()).await.unwrap())
}

/// The encoding takes longer than `join_timeout`.
#[test]
fn joiners_wait_for_a_slow_encoding_and_share_it_while_the_donor_runs_turns() {
    run(45 * SECOND, async |world, runtime| {
        let donor = first(&runtime, true).await?;
        let joiners = [0, 2, 20].map(async |start| {
            world.sleep(start * SECOND).await;
            let before = world.now();
            donor.with(|_, _| ()).await.unwrap();
            assert!(world.now() - before < SECOND / 10);
            join(&runtime, &donor).await
        });
        assert_eq!(try_join_all(joiners).await?, [[1, 2, 3]; 3]);
        assert_eq!(ENCODINGS.get(), 1);
        Ok(())
    });
}

#[test]
fn a_joiner_gets_the_changes_that_closures_made_during_an_earlier_encoding() {
    run(3 * SECOND, async |world, runtime| {
        let donor = first(&runtime, false).await?;
        let joiners = [0, 1].map(async |start| {
            world.sleep(start * SECOND).await;
            donor.with(move |node, _| node.numbers.push(start)).await.unwrap();
            join(&runtime, &donor).await
        });
        assert_eq!(try_join_all(joiners).await?, [&[1, 2, 3, 0][..], &[1, 2, 3, 0, 1]]);
        Ok(())
    });
}

#[test]
fn a_join_times_out_if_the_encoding_never_completes() {
    run(3600 * SECOND, async |world, runtime| {
        let donor = first(&runtime, true).await?;
        assert!(join(&runtime, &donor).await.unwrap_err().is_timeout());
        assert!(world.now() < 400 * SECOND);
        Ok(())
    });
}

#[test]
fn a_panic_in_the_background_fails_only_that_snapshot() {
    run(Duration::ZERO, async |_, runtime| {
        let donor = first(&runtime, true).data("numbers").await?;
        donor.with(|node, _| node.numbers.push(POISON)).await?;
        let error = join(&runtime, &donor).await.unwrap_err().to_string();
        assert!(error.contains("its `Serialize` panicked: planned"), "{error}");
        // The final checkpoint fails too, which an event-sourced node can afford.
        Ok(donor.stop().await?)
    });
}

#[test]
fn the_final_checkpoint_is_restored_after_a_restart() {
    for is_event_sourced in [true, false] {
        run(SECOND, async |_, runtime| {
            let node = first(&runtime, is_event_sourced).data("numbers").await?;
            node.with(|node, _| node.numbers.push(4)).await?;
            node.stop().await?;
            let node = devts::join((), Numbers::default()).runtime(runtime).data("numbers").await?;
            assert_eq!(node.with(|node, _| node.numbers.clone()).await?, [1, 2, 3, 4]);
            Ok(())
        });
    }
}
