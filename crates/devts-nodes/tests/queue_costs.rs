//! Tests that idle workers and stored jobs cost little. They count allocations, and have a binary of their
//! own because that replaces the global allocator.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use allocation_counter::measure;
use devts::Result;
use devts::codecs::Codec;
use devts::sim::block_on;
use devts::toolkit::to_cbor;
use devts_nodes::queue::{Queues, QueuesHandle};
use devts_nodes::store::Store;
use std::time::Duration;

fn with_single_node<T>(work: impl AsyncFnOnce(QueuesHandle) -> Result<T>) -> T {
    block_on(1, async |runtime| {
        let store = Store::on(runtime.disk("store".as_ref())?).machine::<Queues>();
        work(devts::join((), store).expect(1).runtime(runtime).await?.into()).await
    })
    .unwrap()
}

/// Returns the allocations in 20 s, while each of these workers waits for a job that is due in an hour.
fn allocations_of_idle_workers(workers: usize) -> u64 {
    let [short, long] = [5, 25].map(|seconds| {
        let idle = async |queues: QueuesHandle| {
            let mails = queues.queue::<u8>("mail");
            mails.push(0).delay(Duration::from_secs(3600)).await?;
            (0..workers).for_each(|_| _ = mails.workers(1, async |_| {}));
            queues.store().node().sleep(Duration::from_secs(seconds)).await;
            Ok(())
        };
        measure(|| with_single_node(idle)).count_total
    });
    long - short
}

#[test]
fn idle_workers_do_not_poll() {
    allocations_of_idle_workers(1); // fills the caches of the process
    let one = allocations_of_idle_workers(1);
    let many = allocations_of_idle_workers(100);
    assert!(many < one + 100, "{one} allocations with one worker, and {many} with 100");
}

#[test]
fn waiting_job_takes_about_100_bytes_beyond_its_payload() {
    const JOBS: u64 = 2000;
    let encoded = with_single_node(async |queues| {
        queues.queue::<String>("mail").push_all((0..JOBS).map(|_| "x".repeat(128))).await?;
        Ok(queues.store().read_local(|queues| to_cbor(queues).unwrap()).await?)
    });
    let peak = measure(|| drop(Codec::Cbor.decode::<Queues>(&encoded).unwrap())).bytes_max / JOBS;
    assert!(peak <= 128 + 120, "a job takes {peak} bytes");
}
