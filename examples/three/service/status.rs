//! What the page shows besides the chat. One task per instance collects it, however many browsers watch.

use super::jobs::{self, Report};
use devts::Result;
use devts_nodes::Services;
use devts_nodes::presence::Presence;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_millis(200);
/// An unchanged status is repeated, so that the page can tell a quiet instance from a frozen one.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Without a quorum, a read of the queue fails only after 10 s. The rest of the status must not wait so long.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Default, PartialEq, Serialize)]
pub(super) struct Status {
    /// Each user who is online, with the instance of each of their tabs.
    online: BTreeMap<String, Vec<String>>,
    /// `None` if the queue is unavailable.
    mails: Option<Mails>,
    reports: Vec<Report>,
}

#[derive(Clone, PartialEq, Serialize)]
struct Mails {
    waiting: u64,
    running: u64,
    sent: u64,
}

/// The key of an entry is a user, and its metadata is the name of the instance.
pub(super) fn online(services: &Services) -> Presence {
    services.presence("lobby")
}

/// Spawns the task, which runs until the hub stops.
pub(super) fn watch(services: &Services) -> watch::Receiver<Status> {
    let (sender, receiver) = watch::channel(Status::default());
    let hub = services.hub().node();
    let services = services.clone();
    hub.spawn(async move {
        let mut sent_at = Instant::now();
        loop {
            match collect(&services).await {
                Ok(status) if status != *sender.borrow() || sent_at.elapsed() >= REPEAT_INTERVAL => {
                    sender.send_replace(status);
                    sent_at = Instant::now();
                }
                Ok(_) => {}
                Err(_) if services.hub().node().is_stopping() => return,
                Err(error) => log::warn!("cannot collect the status: {error}"),
            }
            services.hub().node().sleep(INTERVAL).await;
        }
    });
    receiver
}

async fn collect(services: &Services) -> Result<Status> {
    let stats = services.hub().node().with_timeout(QUEUE_TIMEOUT, jobs::mails(services).stats()).await;
    let mails = stats.ok().and_then(|stats| stats.ok()).map(|stats| Mails {
        waiting: stats.ready + stats.delayed,
        running: stats.running,
        sent: stats.completed,
    });
    let roster = online(services).list::<String>().await?;
    let online = roster
        .into_iter()
        .map(|(user, tabs)| (user, tabs.into_iter().filter_map(|tab| tab.meta.ok()).collect()))
        .collect();
    Ok(Status { online, mails, reports: jobs::reports(services).await? })
}
