//! Applies random operations to a queue on three instances, and compares it with a model after each.
//!
//! A handler runs until the test ends it, so the model knows exactly which jobs must be running.
#![expect(clippy::disallowed_types, reason = "children must be recognized in any iteration order")]

mod expected;

use crate::queues::{Instances, jobs, node, queues, three};
use devts::sim::{Fault, MachineId, Shared, Sim, seeds};
use devts::{Error, Result};
use devts_fixtures::store::workload::completes_within;
use devts_fixtures::{HOUR, SECOND};
use devts_nodes::queue::{QueueError, Queues, RemoteQueues, Retry, Selection, Workers};
use devts_nodes::store::{RemoteStore, Store};
use expected::{
    Admission, CAPACITY, CONCURRENCY, DELAY, Ending, Job, MAX_ATTEMPTS, Model, PER_TENANT, State,
};
use futures_channel::oneshot;
use futures_util::future::join_all;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::time::Duration;

/// Enough for about 200 operations.
const DURATION: Duration = Duration::from_secs(40);
/// Covers the start of the cluster and the last operation. At its end, a run sets back the clocks that
/// `skip_delays` has advanced, which the model does not expect.
const MARGIN: Duration = Duration::from_secs(20);

type Child = HashMap<u64, u64, BuildHasherDefault<DefaultHasher>>;

/// The capacity changes the iteration order. A random hasher would make the run irreproducible.
fn child(number: u64, capacity: usize) -> Child {
    let mut child = Child::with_capacity_and_hasher(capacity, BuildHasherDefault::new());
    child.extend((0..8).map(|field| (field, number)));
    child
}

/// A call of the handler, which waits for its ending and for the number of children to push.
struct Call {
    job: u64,
    attempt: u32,
    end: oneshot::Sender<(Ending, u64)>,
}

struct Driver {
    run: Instances,
    model: Model,
    calls: Shared<Vec<Call>>,
    workers: Vec<Workers>,
    last_number: u64,
}

#[test]
#[ignore = "slow"]
fn random_operations_on_a_queue_agree_with_a_model() {
    seeds(1).check(|sim: &mut Sim<Store<Queues>>| {
        three(sim);
        completes_within(sim, (DURATION + MARGIN).as_secs(), async |run| {
            let calls = Shared::default();
            let mut driver =
                Driver { run, model: Model::default(), calls, workers: Vec::new(), last_number: 0 };
            let end = driver.run.now() + DURATION;
            while driver.run.now() < end {
                driver.step().await?;
                driver.settle().await;
                driver.compare().await?;
            }
            Ok(())
        });
    });
}

impl Driver {
    fn instance(&self) -> usize {
        self.run.below(3) as usize
    }

    fn one_in(&self, count: u64) -> bool {
        self.run.below(count) == 0
    }

    async fn step(&mut self) -> Result {
        self.model.now += 1;
        match self.run.below(40) {
            0..14 => self.push().await?,
            14..17 => self.push_all().await,
            17..21 => self.manage().await?,
            21 => self.skip_delays().await,
            22 => self.stop_workers().await,
            _ if self.workers.is_empty() => self.workers = (0..3).map(|at| self.start_workers(at)).collect(),
            _ => self.end_call(),
        }
        if !self.workers.is_empty() {
            self.model.start_due_jobs();
        }
        Ok(())
    }

    /// Waits for the effects of a step. A worker that has failed first offers a job to the others, and those
    /// may have failed too.
    async fn settle(&self) {
        let deadline = self.run.now() + 2 * SECOND;
        let running = self.model.in_state(State::Running).count();
        self.run.sleep(SECOND / 8).await;
        while self.calls.with(|calls| calls.len()) < running && self.run.now() < deadline {
            self.run.sleep(SECOND / 8).await;
        }
    }

    fn start_workers(&self, at: usize) -> Workers {
        let calls = self.calls.clone();
        let children = queues(&self.run, at).queue::<Child>("children");
        let queue = jobs(&self.run, at)
            .cluster_concurrency(CONCURRENCY as u64)
            .concurrency_per_key(PER_TENANT as u64)
            .max_attempts(MAX_ATTEMPTS)
            .backoff(Duration::ZERO, Duration::ZERO)
            .grace_period(Duration::ZERO);
        queue.workers_with(2, async move |job, attempt| {
            let (end, ended) = oneshot::channel();
            calls.with(|calls| calls.push(Call { job, attempt: attempt.number, end }));
            let (ending, count) = ended.await?;
            let batch: Vec<_> = (0..count).rev().map(|number| child(number, 8 << count)).collect();
            children.push_all(batch).await?;
            match ending {
                Ending::Complete => Ok(()),
                Ending::GiveUp => Err(Retry::never("410 Gone").into()),
                Ending::Postpone => Err(Retry::after(HOUR).into()),
                Ending::Fail | Ending::Interrupt => Err(Error::msg("503")),
            }
        })
    }

    async fn stop_workers(&mut self) {
        join_all(std::mem::take(&mut self.workers).into_iter().map(Workers::stop)).await;
        for call in self.calls.with(std::mem::take) {
            self.model.end(call.job, Ending::Interrupt, 0);
        }
    }

    fn end_call(&mut self) {
        let random = self.run.below(1000) as usize;
        let call = self.calls.with(|calls| random.checked_rem(calls.len()).map(|index| calls.remove(index)));
        let Some(call) = call else { return };
        let endings = [Ending::Complete, Ending::Complete, Ending::Fail, Ending::GiveUp, Ending::Postpone];
        let ending = endings[self.run.below(5) as usize];
        let children = self.run.below(4);
        call.end.send((ending, children)).unwrap();
        self.model.end(call.job, ending, children);
    }

    async fn skip_delays(&mut self) {
        for at in 0..3 {
            self.run.apply(&Fault::WallJump { node: MachineId(at), by_ms: 3_600_000 }).unwrap();
        }
        self.run.sleep(3 * SECOND).await;
        self.model.now += DELAY;
    }

    /// Returns a delay, and the due time that results from it in the model.
    fn random_delay(&self) -> (Duration, u64) {
        if self.one_in(4) { (HOUR, self.model.now + DELAY) } else { (Duration::ZERO, self.model.now) }
    }

    async fn push(&mut self) -> Result {
        self.last_number += 1;
        let number = self.last_number;
        let (delay, due) = self.random_delay();
        let key = self.one_in(2).then(|| self.run.below(4));
        let tenant = self.one_in(2).then(|| self.run.below(2));
        let replaces = self.one_in(2);
        let mut push = if self.one_in(4) {
            let store = RemoteStore::new(&node(&self.run, 0), node(&self.run, 1).id());
            RemoteQueues::from(store).capacity(CAPACITY as u64).push("jobs", &number)
        } else {
            jobs(&self.run, self.instance()).capacity(CAPACITY as u64).push(number)
        };
        if let Some(key) = key {
            push = if replaces { push.replace_key(key.to_string()) } else { push.dedup_key(key.to_string()) };
        }
        if let Some(tenant) = tenant {
            push = push.concurrency_key(tenant.to_string());
        }
        let (admission, id) = match push.delay(delay).await {
            Ok(pushed) if pushed.is_duplicate => (Admission::Duplicate, None),
            Ok(pushed) => (Admission::Queued, Some(pushed.id)),
            Err(QueueError::Full { .. }) => (Admission::Full, None),
            Err(error) => return Err(error.into()),
        };
        assert_eq!(
            admission,
            self.model.push(Job { number, id, key, tenant, due, ..Job::default() }, replaces)
        );
        Ok(())
    }

    /// A bulk push can always fill three quarters of the queue, and never takes the last place.
    async fn push_all(&mut self) {
        let first = self.last_number + 1;
        self.last_number += 1 + self.run.below(8);
        let (delay, due) = self.random_delay();
        let tenant = self.run.below(3);
        let queue = jobs(&self.run, self.instance()).capacity(CAPACITY as u64);
        let push = queue.push_all(first..=self.last_number).concurrency_key(move |_| tenant.to_string());
        let result = push.delay(delay).stall_timeout(SECOND / 10).await;
        let queued = result.clone().unwrap_or_else(|failure| failure.pushed).queued;
        for number in first..first + queued {
            self.model.push(Job { number, tenant: Some(tenant), due, ..Job::default() }, false);
            assert!(self.model.unfinished() < CAPACITY, "a bulk push has taken the reserve");
        }
        assert_eq!(result.is_ok(), first + queued > self.last_number);
        assert!(result.is_ok() || self.model.unfinished() >= CAPACITY * 3 / 4, "{result:?}");
    }

    async fn manage(&mut self) -> Result {
        let queues = queues(&self.run, self.instance());
        let index = self.run.below(self.model.jobs.len() as u64 + 1) as usize;
        let id = self.model.jobs.get(index).and_then(|job| job.id);
        let selection = id.map_or(Selection::All, Selection::One);
        let model = &mut self.model;
        let (count, expected) = match self.run.below(4) {
            0 => (queues.retry_dead("jobs", selection).await?, model.retry(State::Dead, id)),
            1 => (queues.retry_waiting("jobs", selection).await?, model.retry(State::Waiting, id)),
            2 => (queues.delete_dead("jobs", selection).await?, model.delete(State::Dead, id)),
            _ => (queues.delete_waiting("jobs", selection).await?, model.delete(State::Waiting, id)),
        };
        assert_eq!(count, expected);
        Ok(())
    }

    async fn compare(&self) -> Result {
        let model = &self.model;
        let queues = queues(&self.run, self.instance());
        let stats = queues.queue::<u64>("jobs").stats().await?;
        let children = queues.queue::<()>("children").stats().await?.ready;
        let dead = queues.dead_jobs("jobs", None).await?;

        let mut running: Vec<_> =
            self.calls.with(|calls| calls.iter().map(|call| (call.job, call.attempt)).collect());
        running.sort_unstable();
        assert_eq!(
            running,
            Vec::from_iter(model.in_state(State::Running).map(|job| (job.number, job.failures + 1)))
        );
        let dead: BTreeMap<u64, u32> = dead.iter().map(|job| (job.decode().unwrap(), job.attempts)).collect();
        assert_eq!(dead, model.in_state(State::Dead).map(|job| (job.number, job.failures)).collect());
        let delayed = model.in_state(State::Waiting).filter(|job| job.due > model.now).count() as u64;
        assert_eq!(
            [stats.unfinished(), stats.delayed, stats.completed, stats.failures, children],
            [model.unfinished() as u64, delayed, model.completed, model.failures, model.children]
        );
        Ok(())
    }
}
