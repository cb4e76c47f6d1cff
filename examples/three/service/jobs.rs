//! Background work: a mail queue that all instances drain, and a report that only one of them writes.

use devts::Result;
use devts_nodes::Services;
use devts_nodes::queue::Queue;
use devts_nodes::topics::Subscription;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The topic on which a worker announces each mail that it has sent. The message is its instance's name.
const SENT: &str = "mail/sent";
/// The prefix of the `Kv` keys of recent reports. A key ends in the due time, and its value is the instance.
const REPORTS: &str = "report/";
const REPORT_TTL: Duration = Duration::from_secs(60);
/// Without a timeout, a mail server that hangs would occupy a worker forever.
const MAIL_TIMEOUT: Duration = Duration::from_secs(15);
/// Short, so that you can watch the job move after a kill. In a real service, keep the default.
const LEASE_DURATION: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
pub(super) struct Mail {
    pub(super) to: String,
}

#[derive(Clone, PartialEq, Serialize)]
pub(super) struct Report {
    /// Seconds since the Unix epoch.
    due: u64,
    instance: String,
}

pub(super) fn mails(services: &Services) -> Queue<Mail> {
    services.queue("mail").capacity(1000).timeout(MAIL_TIMEOUT)
}

pub(super) fn sent_mails(services: &Services) -> Subscription<String> {
    services.subscribe(SENT)
}

/// Starts two mail workers, and competes for the lease of the report.
pub(super) fn start(services: &Services, instance: &str) -> Result {
    let worker = Worker { services: services.clone(), instance: instance.into() };
    let reporter = worker.clone();
    mails(services).workers(2, async move |mail| worker.send(mail).await);
    let schedule = services.lease("report").duration(LEASE_DURATION).schedule("*/2 * * * * *", "UTC")?;
    schedule.spawn(async move |_lease, due| reporter.write_report(due.wall().as_secs()).await);
    Ok(())
}

/// Returns the recent reports, oldest first.
pub(super) async fn reports(services: &Services) -> Result<Vec<Report>> {
    let mut reports = Vec::new();
    for (key, instance) in services.kv().scan(REPORTS).await? {
        let due = key[REPORTS.len()..].parse()?;
        reports.push(Report { due, instance: String::from_utf8_lossy(&instance).into() });
    }
    Ok(reports)
}

#[derive(Clone)]
struct Worker {
    services: Services,
    instance: String,
}

impl Worker {
    /// If this instance is killed meanwhile, another one runs the job again. A mail can therefore be sent
    /// twice, but is never lost.
    async fn send(self, mail: Mail) -> Result {
        self.services.hub().node().sleep(Duration::from_secs(1)).await; // stands for a mail server
        log::info!("sent a mail to {}", mail.to);
        // Returning this error would retry the job, and send the mail again.
        if let Err(error) = self.services.publish(SENT, self.instance).await {
            log::warn!("cannot announce a sent mail: {error}");
        }
        Ok(())
    }

    async fn write_report(self, due: u64) -> Result {
        Ok(self.services.kv().put(format!("{REPORTS}{due}"), self.instance).ttl(REPORT_TTL).await?)
    }
}
