//! The data that every release writes.

use crate::Writer;
use crate::common::{EVERY_MINUTE, SECOND};
use devts::sim::Shared;
use devts::{Error, Result};
use devts_nodes::store::Missed;
use std::future::pending;
use std::sync::Arc;
use tower_sessions_core::{Expiry, Session};

impl Writer {
    pub(crate) async fn write_batch(&mut self, batch: &str) -> Result {
        // The schedule is first, so that the batch is complete long before it runs again.
        self.run_schedule(batch).await?;
        self.hold_lease(batch).await;
        self.write_maps(batch).await?;
        self.push_jobs(batch).await?;
        self.run_jobs(batch).await?;
        self.write_extras(batch).await?;
        self.write_own_data(batch).await?;
        self.write_sessions(batch).await?;
        self.instances.sleep(5 * SECOND).await;
        Ok(())
    }

    pub(crate) async fn log_in(&mut self, user: &str) -> Result<Session> {
        let store = self.web.services.sessions().ids_from(self.instances.host(0));
        let expiry = Expiry::OnInactivity(self.instances.time_to_deadline().try_into()?);
        let session = Session::new(None, Arc::new(store), Some(expiry));
        session.insert("user", user).await?;
        session.save().await?;
        self.receipts.sessions.insert(user.into(), session.id().expect("the session is saved").to_string());
        Ok(session)
    }

    pub(crate) async fn write_sessions(&mut self, prefix: &str) -> Result {
        self.log_in(&format!("{prefix}/logged-in")).await?;
        Ok(self.log_in(&format!("{prefix}/logged-out")).await?.flush().await?)
    }

    async fn write_maps(&mut self, batch: &str) -> Result {
        let kv = self.web.services.kv();
        let store = self.web.services.store();
        let kept = format!("{batch}/kept");
        let deleted = format!("{batch}/deleted");
        for key in [&kept, &deleted] {
            kv.put(key, "old").await?;
            store.put(key, "old").await?;
        }
        kv.put(&kept, "new").await?;
        self.receipts.versions.insert(kept.clone(), store.put(&kept, "new").await?);
        kv.delete(&deleted).await?;
        store.delete(&deleted).await?;

        let ttl = self.instances.time_to_deadline();
        kv.put(format!("{batch}/expired"), "gone").ttl(SECOND).await?;
        kv.put(format!("{batch}/expiring"), "soon").ttl(ttl).await?;
        kv.put(format!("{batch}/renewed"), "again").ttl(10 * SECOND).await?;
        kv.touch(&format!("{batch}/renewed"), ttl).await?;
        Ok(())
    }

    async fn push_jobs(&self, batch: &str) -> Result {
        let queue = self.web.services.queue::<String>(format!("{batch}-waiting"));
        queue.push("delayed".into()).delay(self.instances.time_to_deadline()).await?;
        queue.push("ready".into()).await?;
        queue.push("keyed".into()).dedup_key("key").await?;
        Ok(())
    }

    /// Leaves one completed job, one dead letter, and one job that is still running.
    async fn run_jobs(&mut self, batch: &str) -> Result {
        let queue = self.web.services.queue::<String>(format!("{batch}-finished")).max_attempts(1);
        queue.push("completed".into()).await?;
        queue.push("dead".into()).await?;
        queue.workers(1, async |job| if job == "dead" { Err(Error::msg("no such address")) } else { Ok(()) });

        let queue = self.web.services.queue::<String>(format!("{batch}-running")).grace_period(SECOND);
        queue.push("running".into()).await?;
        let id = Shared::new(None);
        let report = id.clone();
        queue.workers_with(1, async move |_, attempt| {
            report.set(Some(attempt.id.get()));
            pending::<()>().await;
        });
        self.receipts.running_jobs.insert(batch.into(), self.instances.until("the job", || id.get()).await);
        Ok(())
    }

    async fn hold_lease(&mut self, batch: &str) {
        let fence = Shared::new(None);
        let report = fence.clone();
        self.web.services.lease(&format!("{batch}-lease")).spawn(async move |lease| {
            lease.once(7).await?;
            report.set(Some(lease.fence()));
            pending().await
        });
        self.receipts.fences.insert(batch.into(), self.instances.until("the lease", || fence.get()).await);
    }

    async fn run_schedule(&mut self, batch: &str) -> Result {
        let run = Shared::new(None);
        let report = run.clone();
        let schedule = self.web.services.lease(&format!("{batch}-schedule")).schedule(EVERY_MINUTE, "UTC")?;
        schedule.missed(Missed::All).spawn(async move |_, due| {
            report.set(Some(due.wall().as_secs()));
            Ok(())
        });
        self.receipts.runs.insert(batch.into(), self.instances.until("the schedule", || run.get()).await);
        Ok(())
    }
}
