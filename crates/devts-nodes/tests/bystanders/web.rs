//! The ready-made nodes of each instance, and the work that they run in the background.

use super::board::{Board, Effect};
use super::hardware::Hardware;
use super::ways::PERIOD;
use devts::rt::Runtime;
use devts::{FeedItem, Process, Result};
use devts_nodes::Services;
use devts_nodes::streams::{StreamItem, Streams};

/// The name of the queue, the topic and the stream, whose messages are numbers.
pub(super) const NUMBERS: &str = "numbers";
/// The prefix of the keys in the map, which end with a number.
pub(super) const KEYS: &str = "numbers/";
const CONCURRENCY: usize = 4;

pub(super) struct Web {
    pub(super) services: Services,
    pub(super) streams: Streams,
}

impl Web {
    pub(super) async fn join(process: &Process) -> Result<Web> {
        let services = Services::builder().bind(4000).expect(3).start(process).await?;
        Ok(Web { services, streams: Streams::start(process).await? })
    }

    /// Starts the workers, and competes for the leases.
    pub(super) fn start_work(&self, hardware: &Hardware, board: &Board) {
        let work = {
            let hardware = hardware.clone();
            let board = board.clone();
            async move |effect| hardware.call_provider().await.map(|()| board.post(effect))
        };
        let job = work.clone();
        self.services
            .queue::<u64>(NUMBERS)
            .workers(CONCURRENCY, async move |number| job(Effect::JobCompleted(number)).await);

        let run = work.clone();
        let cron = format!("*/{} * * * * *", PERIOD.as_secs());
        let schedule = self.services.lease("schedule").schedule(&cron, "UTC").unwrap();
        schedule.spawn(async move |_, _| run(Effect::RunCompleted).await);

        let host = hardware.host.clone();
        self.services.lease("continuous").spawn(async move |_| {
            loop {
                let period = host.sleep(PERIOD);
                work(Effect::LeaseStep).await?;
                period.await;
            }
        });
    }

    /// Starts the tasks that post what this instance receives through the map, the topic and the stream.
    pub(super) async fn subscribe(&self, instance: usize, board: &Board) -> Result {
        let node = self.services.kv().node();
        let poster = || {
            let board = board.clone();
            move |number| board.post(Effect::Received { instance, number })
        };

        let (_, mut changes) = self.services.kv().watch(KEYS).await?;
        let post = poster();
        node.spawn(async move {
            while let Some(item) = changes.next().await {
                if let FeedItem::Item(change) = item {
                    post(change.key[KEYS.len()..].parse().unwrap());
                }
            }
        });

        let mut topic = self.services.subscribe::<u64>(NUMBERS);
        let post = poster();
        node.spawn(async move {
            while let Some(item) = topic.next().await {
                if let FeedItem::Item(number) = item {
                    post(number);
                }
            }
        });

        let mut stream = self.streams.subscribe::<u64>(NUMBERS, None);
        let post = poster();
        node.spawn(async move {
            while let Some(entry) = stream.next().await {
                if let StreamItem::Message(number) = entry.item {
                    post(number);
                }
            }
        });
        Ok(())
    }
}
