//! Tests of the state machine without a store, and the samples of its stored formats.

use super::Queues;
use super::command::{
    Batch, BatchJob, Bounds, ClaimedJob, Clock, Command, Exchange, Expiry, NewJob, OnConflict, Operation,
    Outcome, PushResult, Refusal, Report, Response, Retention, RunLimits,
};
use crate::queue::capacity::{Amount, Capacity};
use crate::queue::header::{Header, Lane};
use crate::queue::idempotency::IdempotencyKey;
use crate::queue::limits;
use crate::queue::report::{JobId, QueueStats, Selection};
use devts::codecs::Codec;
use devts::toolkit::to_cbor;
use devts_store::{At, Machine};
use std::time::Duration;

const BOUNDS: Bounds = Bounds { jobs: 10, bytes: 100_000, total_bytes: 150_000, queues: 2 };

#[derive(Default)]
struct Fixture {
    queues: Queues,
    index: u64,
    /// In milliseconds.
    time: u64,
}

fn push_to(queue: &str, size: usize, key: &str, delay: u64) -> Operation {
    let job = NewJob { payload: vec![7; size].into(), key: key.into(), delay };
    Operation::Push { queue: queue.into(), job, bounds: BOUNDS }
}

fn exchange(worker: u64, limit: u64, reports: Vec<Report>) -> Operation {
    Operation::Exchange {
        queue: "mail".into(),
        exchange: Exchange { worker, node: worker, reports, limit, is_stopping: false },
    }
}

fn expire(worker: u64, renewed: u64) -> Operation {
    Operation::Expire {
        queue: "mail".into(),
        expiry: Expiry { worker, renewed, max_losses: 3, backoff: 1000 },
    }
}

fn failed(retry: Option<u64>) -> Outcome {
    Outcome::Failed { error: "refused".into(), retry }
}

fn ids(jobs: &[ClaimedJob]) -> Vec<JobId> {
    jobs.iter().map(|job| job.id).collect()
}

impl Fixture {
    /// Applies a command, and checks that the indexes are those that a restart would rebuild.
    fn apply(&mut self, operation: Operation) -> Response {
        self.index += 1;
        let reply =
            self.queues.apply(Command(operation), &mut At::new(self.index, Duration::from_millis(self.time)));
        let restored: Queues = Codec::Cbor.decode(&to_cbor(&self.queues).unwrap()).unwrap();
        assert_eq!(restored.queues, self.queues.queues);
        reply.0
    }

    /// Returns the result for the last job of a push.
    fn try_push(&mut self, operation: Operation) -> Result<PushResult, Refusal> {
        let Response::Pushed(mut reply) = self.apply(operation) else { panic!("not a push") };
        reply.refusal.map_or_else(|| Ok(reply.results.pop().unwrap()), Err)
    }

    fn push(&mut self, key: &str, delay: u64) -> JobId {
        match self.try_push(push_to("mail", 1, key, delay)) {
            Ok(PushResult::Queued(id)) => id,
            other => panic!("the push was refused: {other:?}"),
        }
    }

    fn claim(&mut self, worker: u64, limit: u64) -> Vec<ClaimedJob> {
        match self.apply(exchange(worker, limit, Vec::new())) {
            Response::Claims(held) => held.jobs,
            other => panic!("unexpected response: {other:?}"),
        }
    }

    fn report(&mut self, worker: u64, job: &ClaimedJob, outcome: Outcome) {
        self.apply(exchange(worker, 0, vec![Report { job: job.id, claim: job.claim, outcome }]));
    }

    fn bury(&mut self, key: &str) -> JobId {
        self.push(key, 0);
        let job = self.claim(9, 1).remove(0);
        self.report(9, &job, failed(None));
        job.id
    }

    fn stats(&self) -> QueueStats {
        self.queues.stats_of("mail", Duration::from_millis(self.time))
    }
}

#[test]
fn jobs_are_claimed_in_order_of_their_due_times_and_never_early() {
    let mut queue = Fixture::default();
    let late = queue.push("", 500);
    let first = queue.push("", 0);
    let second = queue.push("", 0);
    queue.time = 499;
    let stats = queue.stats();
    assert_eq!((stats.ready, stats.delayed, stats.age), (2, 1, Duration::from_millis(499)));
    assert_eq!(ids(&queue.claim(1, 1)), [first]);
    assert_eq!(ids(&queue.claim(2, 5)), [second]);
    queue.time = 500;
    assert_eq!(ids(&queue.claim(3, 5)), [late]);
    assert_eq!((queue.stats().running, queue.stats().running_on.len()), (3, 3));
}

#[test]
fn repeated_exchange_returns_the_same_claims_and_counts_a_failure_once() {
    let mut queue = Fixture::default();
    (0..3).for_each(|_| _ = queue.push("", 0));
    let claimed = queue.claim(1, 2);
    assert_eq!(queue.claim(1, 2), claimed);
    queue.report(1, &claimed[0], failed(Some(0)));
    assert_eq!(queue.claim(1, 3)[0].failures, 1);
    queue.report(1, &claimed[0], failed(None));
    assert_eq!((queue.stats().running, queue.stats().failures), (3, 1));
}

#[test]
fn expiry_applies_only_if_the_worker_has_not_renewed() {
    let mut queue = Fixture::default();
    let id = queue.push("", 0);
    let renewed = queue.claim(1, 1)[0].claim;
    queue.claim(1, 1);
    assert_eq!(queue.apply(expire(1, renewed)), Response::Count(0));
    assert_eq!(queue.apply(expire(1, renewed + 1)), Response::Count(1));
    assert_eq!(ids(&queue.claim(2, 1)), [id]);
}

#[test]
fn expired_worker_can_complete_its_job_but_cannot_fail_it() {
    let mut queue = Fixture::default();
    queue.push("", 0);
    let job = queue.claim(1, 1).remove(0);
    queue.apply(expire(1, job.claim));
    queue.claim(2, 1);
    queue.report(1, &job, failed(None));
    queue.report(1, &job, Outcome::Released);
    assert_eq!(queue.stats().running, 1);
    queue.report(1, &job, Outcome::Completed);
    assert_eq!((queue.stats().unfinished(), queue.stats().completed, queue.stats().bytes), (0, 1, 0));
    assert!(queue.queues.all_holders().is_empty());
}

#[test]
fn usage_sums_the_other_queues_by_kind() {
    let mut queue = Fixture::default();
    let dead = queue.bury("");
    queue.push("", 0);
    queue.apply(push_to("other", 488, "", 0));
    let usage = queue.queues.usage("other");
    assert_eq!(usage.unfinished, Amount { jobs: 1, bytes: 1000, others: 1, shared_by_others: 513 });
    assert_eq!(usage.dead, Amount { jobs: 0, bytes: 0, others: 1, shared_by_others: 513 });
    queue.apply(Operation::DeleteDead { queue: "mail".into(), jobs: dead.into() });
    let usage = queue.queues.usage("unknown");
    assert_eq!(usage.unfinished, Amount { jobs: 0, bytes: 0, others: 2, shared_by_others: 1513 });
    assert_eq!((usage.dead, usage.total_bytes), (Amount::default(), 1513));
}

#[test]
fn lost_workers_make_a_job_dead_but_releases_do_not() {
    let mut queue = Fixture::default();
    queue.push("", 0);
    for worker in 1..=3 {
        let job = queue.claim(worker, 1).remove(0);
        queue.report(worker, &job, Outcome::Released);
        let job = queue.claim(worker, 1).remove(0);
        assert_eq!(job.failures, 0, "the handler has never failed");
        queue.apply(expire(worker, job.claim));
        queue.time += 1000;
    }
    assert_eq!(queue.queues.dead_jobs("mail", None)[0].attempts, 3);
}

#[test]
fn key_is_taken_until_its_job_completes_or_dies() {
    let mut queue = Fixture::default();
    let dead = queue.bury("order");
    let id = queue.push("order", 0);
    assert_eq!(queue.try_push(push_to("mail", 1, "order", 0)).map(PushResult::id), Ok(id));
    assert!(queue.try_push(push_to("other", 1, "order", 0)).is_ok_and(PushResult::is_queued));
    let job = queue.claim(1, 1).remove(0);
    assert_eq!(queue.try_push(push_to("mail", 1, "order", 0)).map(PushResult::id), Ok(id));
    queue.apply(Operation::RetryDead { queue: "mail".into(), jobs: dead.into() });
    queue.report(1, &job, Outcome::Completed);
    assert_eq!(queue.try_push(push_to("mail", 1, "order", 0)).map(PushResult::id), Ok(dead));
    let job = queue.claim(1, 1).remove(0);
    assert_eq!(job.failures, 0, "a retried dead letter has all its attempts");
    queue.report(1, &job, Outcome::Completed);
    queue.push("order", 0);
}

#[test]
fn dead_letters_count_towards_the_bounds_of_a_command_and_deleting_them_spares_other_jobs() {
    let mut queue = Fixture::default();
    let dead = queue.bury("");
    let waiting: Vec<JobId> = (1..BOUNDS.jobs).map(|_| queue.push("", 0)).collect();
    assert_eq!(queue.try_push(push_to("mail", 1, "", 0)), Err(Refusal::Full));
    assert_eq!(queue.queues.dead_jobs("mail", Some(dead)), []);
    let delete = |jobs| Operation::DeleteDead { queue: "mail".into(), jobs };
    assert_eq!(queue.apply(delete(waiting[0].into())), Response::Count(0));
    assert_eq!(queue.apply(delete(Selection::All)), Response::Count(1));
    queue.push("", 0);
}

#[test]
fn waiting_jobs_can_be_made_due_or_deleted() {
    let mut queue = Fixture::default();
    let dead = queue.bury("");
    let running = queue.push("", 0);
    queue.claim(1, 1);
    let delayed = ["a", "b", "c"].map(|key| queue.push(key, 5000));
    let retry = |jobs| Operation::RetryWaiting { queue: "mail".into(), jobs };
    let delete = |jobs| Operation::DeleteWaiting { queue: "mail".into(), jobs };
    for id in [dead, running] {
        assert_eq!(queue.apply(retry(id.into())), Response::Count(0));
        assert_eq!(queue.apply(delete(id.into())), Response::Count(0));
    }
    assert_eq!(queue.apply(delete(delayed[0].into())), Response::Count(1));
    assert_eq!(queue.apply(retry(delayed[1].into())), Response::Count(1));
    assert_eq!((queue.stats().ready, queue.stats().delayed), (1, 1));
    assert_eq!(queue.apply(delete(Selection::All)), Response::Count(2));
    assert_eq!((queue.stats().unfinished(), queue.stats().running, queue.stats().dead), (1, 1, 1));
    queue.push("a", 0);
}

#[test]
fn released_or_lost_job_keeps_its_due_time() {
    let mut queue = Fixture::default();
    queue.push("", 60_000);
    queue.time = 60_500;
    let job = queue.claim(1, 1).remove(0);
    queue.report(1, &job, Outcome::Released);
    assert_eq!(queue.stats().age, Duration::from_millis(500));
    let job = queue.claim(1, 1).remove(0);
    queue.apply(expire(1, job.claim));
    assert_eq!((queue.stats().ready, queue.stats().age), (1, Duration::from_millis(500)));
}

#[test]
fn running_age_shows_the_oldest_claim_despite_renewals() {
    let mut queue = Fixture::default();
    (0..2).for_each(|_| _ = queue.push("", 0));
    queue.time = 1000;
    let oldest = queue.claim(2, 1).remove(0);
    queue.time = 3000;
    queue.claim(1, 1);
    queue.claim(2, 1);
    queue.time = 4000;
    assert_eq!(queue.stats().running_age, Duration::from_secs(3));
    queue.report(2, &oldest, Outcome::Completed);
    assert_eq!(queue.stats().running_age, Duration::from_secs(1));
}

#[test]
fn interval_advances_the_time_of_a_queue_only_once() {
    let mut queue = Fixture::default();
    queue.push("", 2000);
    let advance =
        |time, offset| Operation::Advance { queue: "mail".into(), from: Clock { time, offset }, by: 1000 };
    assert_eq!(queue.apply(advance(0, 0)), Response::Count(1));
    assert_eq!(queue.apply(advance(0, 0)), Response::Count(0), "another worker has counted it");
    queue.time = 999;
    assert_eq!(queue.apply(advance(0, 1000)), Response::Count(0), "the store has counted it");
    assert_eq!(queue.claim(1, 1), []);
    queue.time = 1000;
    assert_eq!(queue.claim(1, 1).len(), 1);
}

#[test]
fn bytes_and_names_are_bounded() {
    let mut queue = Fixture::default();
    let dead = queue.bury("");
    assert!(queue.try_push(push_to("a", 90_000, "", 0)).is_ok_and(PushResult::is_queued));
    assert_eq!(queue.try_push(push_to("a", 10_000, "", 0)), Err(Refusal::Full));
    assert_eq!(queue.try_push(push_to("mail", 90_000, "", 0)), Err(Refusal::Full));
    assert_eq!(queue.try_push(push_to("b", 1, "", 0)), Err(Refusal::TooManyQueues));
    queue.apply(Operation::DeleteDead { queue: "mail".into(), jobs: dead.into() });
    assert!(queue.try_push(push_to("b", 1, "", 0)).is_ok_and(PushResult::is_queued));
}

#[test]
fn largest_job_is_stored_in_no_more_than_its_weight() {
    let mut queue = Fixture { index: u64::MAX - 9, time: u64::MAX - 9, ..Fixture::default() };
    queue.push(&"k".repeat(limits::KEY_BYTES), 0);
    let job = queue.claim(u64::MAX, 1).remove(0);
    queue.report(u64::MAX, &job, Outcome::Failed { error: "e".repeat(limits::ERROR_BYTES), retry: Some(0) });
    queue.claim(u64::MAX, 1);
    let jobs = &queue.queues.queues["mail"].jobs;
    assert!(to_cbor(jobs).unwrap().len() as u64 <= jobs.bytes());
}

/// A job with a key and a concurrency key, either of which can be empty.
fn keyed(key: &str, lane: &str, on_conflict: OnConflict, mark: Option<u64>) -> BatchJob {
    let lane = if lane.is_empty() { Lane::NONE } else { Lane::of_key(lane) };
    let payload = Header { nonce: 7, lane, ..Header::default() }.prepend_to(&[7]);
    BatchJob { job: NewJob { payload, key: key.into(), delay: 0 }, on_conflict, mark }
}

fn push_all(parent: Option<JobId>, jobs: impl Into<Vec<BatchJob>>) -> Operation {
    let batch = Batch { jobs: jobs.into(), bounds: BOUNDS, parent: parent.map(|id| ("mail".into(), id)) };
    Operation::PushAll { queue: "mail".into(), batch }
}

#[test]
fn jobs_with_one_key_never_overlap_whichever_is_retried() {
    let mut queue = Fixture::default();
    let first = queue.push("feed", 0);
    let running = queue.claim(1, 1).remove(0);
    let successor = || push_all(None, [keyed("feed", "", OnConflict::DiscardIfWaiting, None)]);
    let second = queue.try_push(successor()).unwrap().id();
    assert_eq!(queue.try_push(successor()).map(PushResult::id), Ok(second));
    let other = queue.push("", 0);
    assert_eq!(ids(&queue.claim(2, 5)), [other]);
    queue.report(1, &running, failed(Some(1)));
    let running = queue.claim(3, 5);
    assert_eq!(ids(&running), [second]);
    queue.time = 1;
    assert_eq!(queue.claim(4, 5), []);
    queue.report(3, &running[0], Outcome::Completed);
    assert_eq!(ids(&queue.claim(4, 5)), [first]);
}

#[test]
fn job_that_has_lost_its_claim_is_no_duplicate_of_its_successor() {
    let mut queue = Fixture::default();
    queue.push("feed", 0);
    let job = queue.claim(1, 1).remove(0);
    queue.apply(expire(1, job.claim));
    let successor = push_all(Some(job.id), [keyed("feed", "", OnConflict::DiscardIfWaiting, None)]);
    assert!(queue.try_push(successor).is_ok_and(PushResult::is_queued));
    queue.report(1, &job, Outcome::Completed);
    assert_eq!(queue.stats().ready, 1);
}

#[test]
fn replaced_job_is_not_retried_after_its_successor() {
    let mut queue = Fixture::default();
    queue.push("article", 0);
    let stale = queue.claim(1, 1).remove(0);
    let latest =
        queue.try_push(push_all(None, [keyed("article", "", OnConflict::Replace, None)])).unwrap().id();
    queue.apply(expire(1, stale.claim));
    assert_eq!((ids(&queue.claim(2, 5)), queue.stats().unfinished()), (vec![latest], 1));
}

#[test]
fn waiting_job_can_be_replaced_in_a_full_queue() {
    let mut queue = Fixture::default();
    (0..BOUNDS.jobs).for_each(|key| _ = queue.push(&key.to_string(), 0));
    let replace = |key| push_all(None, [keyed(key, "", OnConflict::Replace, None)]);
    assert!(queue.try_push(replace("3")).is_ok_and(PushResult::is_queued));
    assert_eq!(queue.try_push(replace("new")), Err(Refusal::Full));
}

#[test]
fn parent_that_has_ended_cannot_push() {
    let mut queue = Fixture::default();
    let parent = queue.push("", 0);
    let job = queue.claim(1, 1).remove(0);
    let fan_out = || push_all(Some(parent), [keyed("", "", OnConflict::Discard, Some(1))]);
    let child = queue.try_push(fan_out()).unwrap().id();
    assert_eq!(queue.try_push(fan_out()), Ok(PushResult::Repeated(child)));
    queue.report(1, &job, Outcome::Completed);
    assert_eq!(queue.try_push(fan_out()), Err(Refusal::ParentEnded));
}

#[test]
fn round_ends_with_the_postponement_after_its_markers_and_only_if_it_has_pushed() {
    let mut queue = Fixture::default();
    let id = queue.push("parent", 0);
    // Each job is a duplicate of its parent, and so leaves only its mark.
    let add_marks = |queue: &mut Fixture, marks: &[u64]| {
        let jobs = marks.iter().map(|mark| keyed("parent", "", OnConflict::Discard, Some(*mark)));
        queue.try_push(push_all(Some(id), jobs.collect::<Vec<_>>())).unwrap();
    };
    for number in 0..20 {
        let lost = queue.claim(1, 1).remove(0);
        assert_eq!((lost.round.number, queue.queues.round_end("mail", id, lost.round)), (number, None));
        add_marks(&mut queue, &[number]);
        let end = queue.queues.round_end("mail", id, lost.round).unwrap();
        add_marks(&mut queue, &end.marks);
        queue.report(1, &lost, Outcome::Released);

        let repeated = queue.claim(1, 1).remove(0);
        assert_eq!((repeated.round, queue.queues.round_end("mail", id, lost.round)), (lost.round, None));
        queue.report(1, &repeated, Outcome::Postponed { delay: 10 });
        queue.time += 10;
    }
}

#[test]
fn idempotency_key_of_a_stored_job_is_stable() {
    let key = IdempotencyKey::derive(JobId(7), 1_800_000_000_000, b"\x01");
    assert_eq!(key.to_string(), "92a3188d-5346-86cb-86ab-17a86287f802");
}

/// A history with every command and outcome of the first samples, which leaves a job in every state.
fn history() -> Vec<Operation> {
    let report = |job, outcome| Report { job: JobId(job), claim: 8, outcome };
    let mut history: Vec<_> = ["a", "", "", "", "", "f", ""].map(|key| push_to("mail", 2, key, 0)).into();
    let reports = vec![
        report(1, Outcome::Completed),
        report(2, failed(None)),
        report(3, failed(None)),
        report(4, Outcome::Undecodable { error: "unknown variant".into(), retry: Some(60_000) }),
        report(5, Outcome::Released),
        report(7, failed(None)),
    ];
    history.extend([exchange(1, 7, Vec::new()), exchange(1, 0, reports), expire(1, 9)]);
    history.extend([exchange(2, 2, Vec::new()), expire(2, 11), exchange(3, 1, Vec::new())]);
    history.push(Operation::DeleteDead { queue: "mail".into(), jobs: JobId(2).into() });
    history.push(Operation::RetryDead { queue: "mail".into(), jobs: JobId(3).into() });
    history.push(Operation::RetryDead { queue: "other".into(), jobs: Selection::All });
    history.extend([push_to("mail", 2, "", 60_000), push_to("mail", 2, "", 60_000)]);
    history.push(Operation::Advance {
        queue: "mail".into(),
        from: Clock { time: 19_000, offset: 0 },
        by: 1000,
    });
    history.push(Operation::RetryWaiting { queue: "mail".into(), jobs: JobId(17).into() });
    history.push(Operation::DeleteWaiting { queue: "mail".into(), jobs: JobId(18).into() });
    history
}

/// A history with the commands and outcomes that the first samples do not have. It sets every field that they
/// do not have.
fn later_history() -> Vec<Operation> {
    let plain = |lane| keyed("", lane, OnConflict::Discard, None);
    let limited = |reports| Operation::LimitedExchange {
        queue: "mail".into(),
        exchange: Exchange { worker: 1, node: 1, reports, limit: 9, is_stopping: false },
        limits: RunLimits { per_queue: Some(5), per_lane: Some(1) },
    };
    let report = |job, outcome| Report { job: JobId(job), claim: 2, outcome };
    let first = ["a", "b"].map(|key| keyed(key, "", OnConflict::Discard, None));
    vec![
        push_all(None, [&first[..], &["x", "x", "y", "", ""].map(plain)].concat()),
        limited(Vec::new()),
        push_all(Some(JobId(1)), [keyed("a", "", OnConflict::DiscardIfWaiting, Some(9))]),
        push_all(None, [keyed("b", "", OnConflict::Replace, None)]),
        limited(vec![
            report(3, Outcome::Postponed { delay: 60_000 }),
            report(5, failed(None)),
            report(6, failed(None)),
        ]),
        Operation::RemoveDead {
            queue: "mail".into(),
            retention: Retention { jobs: 1, bytes: 10_000, age: 60_000 },
        },
        Operation::Raise { queue: "mail".into(), capacity: Capacity { jobs: 1_000_000, bytes: 1 << 29 } },
    ]
}

/// Every later release must decode these commands, and replay them to this state. Never rewrite the files.
#[test]
fn stored_commands_replay_to_the_stored_state() {
    for (directory, history) in [("queues-1", history()), ("queues-2", later_history())] {
        let path = |name| format!("{}/tests/data/{directory}/{name}", env!("CARGO_MANIFEST_DIR"));
        let mut queue = Fixture::default();
        for operation in history.clone() {
            queue.time += 1000;
            queue.apply(operation);
        }
        let commands: Vec<Command> =
            Codec::Cbor.decode(&std::fs::read(path("commands.cbor")).unwrap()).unwrap();
        assert_eq!(commands.into_iter().map(|command| command.0).collect::<Vec<_>>(), history);
        // Equal bytes show that a state without the later fields is still the one that 0.1.0 has stored.
        assert_eq!(to_cbor(&queue.queues).unwrap(), std::fs::read(path("state.cbor")).unwrap());
    }
}
