//! Checks the data of the stores in a sample: the map, jobs, leases, schedules, streams and timers.

use super::common::{BATCHES, EVERY_MINUTE};
use super::{Sample, Source};
use devts::Result;
use devts::sim::Shared;
use devts_fixtures::SECOND;
use devts_nodes::store::__private::leases_of;
use devts_nodes::store::{Leases, Missed};
use devts_nodes::streams::{Cursor, StreamItem};
use std::future::pending;

impl Sample {
    pub(super) async fn check_store_map(&self) -> Result {
        let entries = self.web.services.store().scan("").await?;
        assert_eq!(entries.len(), BATCHES.len(), "{entries:?}");
        for (key, entry) in entries {
            assert_eq!(entry.value, "new");
            assert_eq!(entry.version, self.receipts.versions[&key]);
        }
        Ok(())
    }

    pub(super) async fn check_queues(&self, batch: &str) -> Result {
        let services = &self.web.services;
        let waiting = services.queue::<String>(format!("{batch}-waiting"));
        waiting.push("duplicate".into()).dedup_key("key").await?;
        let stats = waiting.stats().await?;
        assert_eq!((stats.ready, stats.delayed), (2, 1), "{stats:?}");

        let finished = format!("{batch}-finished");
        let stats = services.queue::<String>(&finished).stats().await?;
        assert_eq!((stats.unfinished(), stats.completed, stats.failures, stats.dead), (0, 1, 1, 1));
        let dead = &services.queues().dead_jobs(&finished, None).await?[0];
        assert_eq!(dead.decode::<String>()?, "dead");
        assert_eq!((dead.attempts, dead.error.as_str()), (1, "no such address"));
        Ok(())
    }

    pub(super) async fn check_jobs_run(&self, batch: &str) -> Result {
        let waiting = format!("{batch}-waiting");
        assert_eq!(self.web.services.queue::<String>(&waiting).stats().await?.delayed, 0);
        self.run_jobs(waiting, &["ready", "keyed", "delayed"]).await?;
        let ids = self.run_jobs(format!("{batch}-running"), &["running"]).await?;
        assert_eq!(ids, [self.receipts.running_jobs[batch]]);
        Ok(())
    }

    pub(super) async fn check_bulk_jobs_run(&self, batch: &str) -> Result {
        // The second job has to wait, because it has the concurrency key of the first.
        let name = format!("{batch}-bulk");
        let queue = self.web.services.queue::<String>(&name).concurrency_per_key(1);
        let started = Shared::new(Vec::new());
        let report = started.clone();
        let node = self.web.services.store().node().clone();
        let workers = queue.workers(3, async move |job| {
            report.with(|started| started.push(job));
            node.sleep(SECOND).await;
        });
        self.instances.until("the jobs", || started.get().pop()).await;
        workers.stop().await;
        started.with(|started| started.sort());
        assert_eq!(started.get(), ["first", "replacement"]);
        self.run_jobs(name, &["second"]).await.map(drop)
    }

    /// Checks that a worker gets exactly these jobs in this order, and returns their ids.
    async fn run_jobs(&self, queue: String, expected: &[&str]) -> Result<Vec<u64>> {
        let queue = self.web.services.queue::<String>(queue);
        assert_eq!(queue.stats().await?.unfinished(), expected.len() as u64);
        let ran = Shared::new(Vec::new());
        let report = ran.clone();
        queue.workers_with(1, async move |job, attempt| report.with(|ran| ran.push((job, attempt.id.get()))));
        self.instances.until("the jobs", || (ran.get().len() >= expected.len()).then_some(())).await;
        let (jobs, ids): (Vec<_>, Vec<_>) = ran.get().into_iter().unzip();
        assert_eq!(jobs, expected);
        Ok(ids)
    }

    pub(super) async fn check_lease(&self, batch: &str) {
        let held = Shared::new(None);
        let report = held.clone();
        self.web.services.lease(&format!("{batch}-lease")).spawn(async move |lease| {
            report.set(Some((lease.fence(), [lease.once(7).await?, lease.once(8).await?])));
            pending().await
        });
        let (fence, accepted) = self.instances.until("the lease", || held.get()).await;
        assert!(fence > self.receipts.fences[batch]);
        assert_eq!(accepted, [false, true], "the writer has used the number 7");
    }

    /// Checks that the schedule has the outcome of its run, and continues with the first time it has missed.
    pub(super) async fn check_schedule(&self, batch: &str) -> Result {
        let name = format!("{batch}-schedule");
        let node = self.web.services.store().node();
        let Some(Leases::Current(leases)) = leases_of(node, node.kind()).await? else {
            panic!("the store has no leader");
        };
        let lease = leases.into_iter().find(|lease| lease.name == name).unwrap();
        assert_eq!(lease.runs.unwrap().completed, 1);

        let run = Shared::new(None);
        let report = run.clone();
        let schedule = self.web.services.lease(&name).schedule(EVERY_MINUTE, "UTC")?;
        schedule.missed(Missed::All).spawn(async move |_, due| {
            report.set(Some(due.wall().as_secs()));
            pending().await
        });
        assert_eq!(self.instances.until("the schedule", || run.get()).await, self.receipts.runs[batch] + 60);
        Ok(())
    }

    pub(super) async fn check_stream(&self, batch: &str) -> Result {
        let streams = &self.web.extras.streams;
        let first = streams.append_once(batch, "key", String::from("duplicate")).await?;
        streams.append(batch, String::from("end")).await?;
        assert_eq!(self.read_to_end(batch, Cursor::OLDEST).await, ["first", "second"]);
        assert_eq!(self.read_to_end(batch, first).await, ["second"]);
        // A restore invalidates the cursors that clients have.
        if self.source == Source::Directories {
            assert_eq!(
                self.read_to_end(batch, self.receipts.cursors[batch].as_str().into()).await,
                ["second"]
            );
        }
        Ok(())
    }

    async fn read_to_end(&self, stream: &str, after: Cursor) -> Vec<String> {
        let mut subscription = self.web.extras.streams.subscribe::<String>(stream, after);
        let mut messages = Vec::new();
        loop {
            match subscription.next().await.unwrap().item {
                StreamItem::Message(message) if message == "end" => return messages,
                StreamItem::Message(message) => messages.push(message),
                item => assert!(matches!(item, StreamItem::Heartbeat), "{item:?} after {messages:?}"),
            }
        }
    }

    pub(super) async fn check_alarms(&self, batch: &str, expected: &[&str]) -> Result {
        let rung = self.web.extras.alarms.read(|alarms| alarms.rung.clone()).await?;
        let rung: Vec<_> = rung.iter().filter_map(|key| key.strip_prefix(&format!("{batch}/"))).collect();
        assert_eq!(rung, expected);
        Ok(())
    }
}
