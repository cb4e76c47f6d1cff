//! A postponement starts a new round of a job's bulk pushes, and every other repetition resumes the round.

use super::hosts::{Hosts, with_instances};
use bytes::Bytes;
use devts::sim::{Fault, Shared};
use devts::toolkit::to_cbor;
use devts::{Error, Result};
use devts_fixtures::{MINUTE, SECOND, logs};
use devts_nodes::queue::{Queue, QueueError, Retry, Selection};
use devts_nodes::store::RemoteStore;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

const GUESTS: u64 = 20;

/// What a run of the parent does.
#[derive(Clone, Copy)]
enum Run {
    PushAndPostpone,
    PushAndFail,
    PushAndGiveUp,
    PushAndHang,
    PushAndComplete,
    Postpone,
    Fail,
}

fn mails(hosts: &Hosts, instance: usize) -> Queue<u64> {
    hosts.queues[instance].queue("mails")
}

fn start_worker(hosts: &Hosts, instance: usize, runs: &[Run]) {
    let mails = mails(hosts, instance);
    let runs = Shared::new(VecDeque::from(runs.to_vec()));
    hosts.jobs(instance).backoff(SECOND, SECOND).workers(1, async move |_| {
        let run = runs.with(VecDeque::pop_front).unwrap_or(Run::PushAndHang);
        if !matches!(run, Run::Postpone | Run::Fail) {
            mails.push_all(0..GUESTS).await?;
        }
        match run {
            Run::PushAndPostpone | Run::Postpone => Err(Retry::after(SECOND).into()),
            Run::PushAndFail | Run::Fail => Err(Error::msg("the database went away")),
            Run::PushAndGiveUp => Err(Retry::never("the event is gone").into()),
            Run::PushAndHang => std::future::pending().await,
            Run::PushAndComplete => Result::Ok(()),
        }
    });
}

/// Asserts that the parent has completed, has left nothing in its queue, and has pushed so many rounds.
async fn assert_rounds(hosts: &Hosts, instance: usize, rounds: u64) -> Result {
    let parents = hosts.jobs(instance).stats().await?;
    assert_eq!(mails(hosts, instance).stats().await?.ready, rounds * GUESTS);
    assert_eq!((parents.completed, parents.unfinished(), parents.dead), (1, 0, 0));
    Ok(())
}

fn check(instances: usize, runs: &[Run], rounds: u64) {
    with_instances(instances, async |hosts| {
        start_worker(hosts, instances - 1, runs);
        hosts.jobs(0).push(0).await?;
        hosts.sleep(2 * SECOND * runs.len() as u32).await;
        assert_rounds(hosts, 0, rounds).await
    });
}

#[test]
fn job_that_postpones_itself_pushes_its_children_in_every_round() {
    for instances in [1, 3, 5] {
        check(instances, &[Run::PushAndPostpone, Run::PushAndPostpone, Run::PushAndComplete], 3);
    }
}

#[test]
fn retries_within_a_round_repeat_no_child() {
    use Run::*;
    check(1, &[PushAndFail, PushAndPostpone, Fail, PushAndFail, PushAndPostpone, PushAndComplete], 3);
}

#[test]
fn postponement_ends_the_round_although_only_an_earlier_attempt_has_pushed() {
    check(1, &[Run::PushAndFail, Run::Postpone, Run::Postpone, Run::PushAndComplete], 2);
}

#[test]
fn retried_dead_letter_resumes_its_round() {
    use Run::*;
    with_instances(1, async |hosts| {
        start_worker(hosts, 0, &[PushAndPostpone, PushAndGiveUp, PushAndPostpone, PushAndComplete]);
        hosts.jobs(0).push(0).await?;
        hosts.sleep(4 * SECOND).await;
        assert_eq!(hosts.queues[0].retry_dead("jobs", Selection::All).await?, 1);
        hosts.sleep(4 * SECOND).await;
        assert_rounds(hosts, 0, 3).await
    });
}

#[test]
fn another_instance_resumes_the_round_of_a_killed_one() {
    with_instances(3, async |hosts| {
        start_worker(hosts, 0, &[Run::PushAndPostpone, Run::PushAndHang]);
        hosts.jobs(0).push(0).await?;
        hosts.sleep(4 * SECOND).await;
        hosts.apply(&Fault::kill(hosts.machines[0].id()));
        start_worker(hosts, 1, &[Run::PushAndPostpone, Run::PushAndComplete]);
        hosts.sleep(20 * SECOND).await;
        assert_rounds(hosts, 1, 3).await
    });
}

#[test]
#[ignore = "slow"]
fn round_ends_after_an_outage_during_its_postponement() {
    with_instances(3, async |hosts| {
        let outbox = mails(hosts, 0);
        let world = hosts.world.clone();
        let outage = Shared::new(Some(Fault::isolate(hosts.machines[0].id(), 3)));
        hosts.jobs(0).workers(1, async move |_| {
            outbox.push_all(0..GUESTS).await?;
            outage.with(Option::take).inspect(|fault| world.apply(fault).unwrap());
            Result::<()>::Err(Retry::after(MINUTE).into())
        });
        hosts.jobs(0).push(0).await?;
        hosts.sleep(20 * SECOND).await;
        hosts.apply(&Fault::Heal);
        hosts.sleep(20 * SECOND).await;
        assert_eq!(mails(hosts, 0).stats().await?.ready, GUESTS);
        hosts.sleep(MINUTE).await;
        assert_eq!(mails(hosts, 0).stats().await?.ready, 2 * GUESTS);
        Ok(())
    });
}

/// The command of a worker that was killed before it could delete its placeholder.
#[derive(Serialize, Deserialize)]
enum Command {
    Push { queue: String, job: Placeholder, bounds: BTreeMap<String, u64> },
}

#[derive(Serialize, Deserialize)]
struct Placeholder {
    payload: Bytes,
    key: String,
    delay: u64,
}

#[test]
fn placeholder_that_a_killed_worker_has_left_is_discarded() {
    with_instances(1, async |hosts| {
        let job = Placeholder { payload: vec![0xff].into(), key: "\0end of round".into(), delay: 0 };
        let bounds = ["jobs", "bytes", "total_bytes", "queues"].map(|name| (name.into(), u64::MAX)).into();
        let command = to_cbor(&Command::Push { queue: "jobs".into(), job, bounds })?;
        let node = hosts.queues[0].store().node();
        RemoteStore::new(node, node.id()).apply("queues", command.into()).await?;
        assert_eq!(hosts.jobs(0).stats().await?.ready, 1);
        start_worker(hosts, 0, &[]);
        hosts.sleep(SECOND).await;
        let stats = hosts.jobs(0).stats().await?;
        assert_eq!((stats.unfinished(), stats.failures), (0, 0));
        Ok(())
    });
}

#[test]
fn job_that_postpones_itself_after_a_failed_push_resumes_it_with_a_warning() {
    with_instances(1, async |hosts| {
        let small = mails(hosts, 0).capacity(8);
        hosts.jobs(0).workers(1, async move |_| {
            small.push_all(0..GUESTS).stall_timeout(SECOND).await.map(drop).map_err(|_| Retry::after(SECOND))
        });
        hosts.jobs(0).push(0).await?;
        hosts.sleep(5 * SECOND).await;
        mails(hosts, 0).workers(4, async |_| {});
        hosts.sleep(10 * SECOND).await;
        let completed = [hosts.jobs(0).stats().await?.completed, mails(hosts, 0).stats().await?.completed];
        assert_eq!(completed, [1, GUESTS]);
        assert_eq!(logs::count("was postponed before its `push_all` had finished"), 1);
        Ok(())
    });
}

#[test]
fn single_and_keyed_pushes_are_repeated_in_every_round_also_from_a_full_queue() {
    with_instances(1, async |hosts| {
        let mails = mails(hosts, 0);
        mails.workers(4, async |_| {});
        let runs = Shared::<u32>::default();
        let parents = hosts.jobs(0).capacity(1);
        let outbox = mails.clone();
        parents.workers(1, async move |_| {
            outbox.push(0).await?;
            outbox.push_all(0..GUESTS).dedup_key(u64::to_string).await?;
            runs.with(|runs| *runs += 1);
            if runs.get() < 3 { Err(Retry::after(SECOND).into()) } else { Result::Ok(()) }
        });
        parents.push(0).await?;
        hosts.sleep(6 * SECOND).await;
        assert_eq!(mails.stats().await?.completed, 3 * (1 + GUESTS));
        Ok(())
    });
}

#[test]
fn failed_push_is_resumed_although_a_push_to_another_queue_has_succeeded_later() {
    with_instances(1, async |hosts| {
        let small = mails(hosts, 0).capacity(8);
        let texts = hosts.queues[0].queue::<u64>("texts");
        let outbox = texts.clone();
        hosts.jobs(0).workers(1, async move |_| {
            let mails = small.push_all(0..GUESTS).stall_timeout(SECOND).await;
            let texts = outbox.push_all(0..GUESTS).await;
            mails.and(texts).map(drop).map_err(|_| Retry::after(SECOND))
        });
        hosts.jobs(0).push(0).await?;
        hosts.sleep(5 * SECOND).await;
        mails(hosts, 0).workers(4, async |_| {});
        hosts.sleep(10 * SECOND).await;
        assert_eq!(hosts.jobs(0).stats().await?.completed, 1);
        assert_eq!([mails(hosts, 0).stats().await?.completed, texts.stats().await?.ready], [GUESTS; 2]);
        Ok(())
    });
}

#[test]
fn push_of_an_invalid_job_does_not_keep_the_round_open() {
    with_instances(1, async |hosts| {
        let outbox = mails(hosts, 0);
        let runs = Shared::<u32>::default();
        hosts.jobs(0).workers(1, async move |_| {
            outbox.push_all(0..GUESTS).await?;
            let invalid = outbox.push_all([0]).dedup_key(|_| "x".repeat(1 << 20)).await;
            assert!(matches!(invalid.unwrap_err().error, QueueError::Invalid { .. }));
            runs.with(|runs| *runs += 1);
            if runs.get() < 3 { Err(Retry::after(SECOND).into()) } else { Result::Ok(()) }
        });
        hosts.jobs(0).push(0).await?;
        hosts.sleep(6 * SECOND).await;
        assert_rounds(hosts, 0, 3).await
    });
}
