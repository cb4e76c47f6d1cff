//! One instance of the service. It keeps writing until its shutdown signal, and executes the commands on
//! stdin. Closing stdin has the effect of `SIGTERM`.
//!
//! It prints `wrote ID` when a write has succeeded, and `ran ID` when a worker has run a job.

use super::releases::Release;
use crate::child::{self, keep_writing};
use devts::{Error, Process, Result};
use devts_examples::say;
use devts_nodes::Services;
use devts_nodes::store::{Store, StoreHandle};
use devts_nodes::streams::{Cursor, Retention, StreamItem, Streams};
use futures_util::StreamExt;
use futures_util::future::{join3, join4, select};
use std::pin::pin;
use std::time::Duration;

/// The pause between two writes of each kind.
const INTERVAL: Duration = Duration::from_millis(50);
/// The name of the queue, the stream and the topic.
const NAME: &str = "load";

pub(crate) fn run<R: Release>() -> Result {
    child::run(async |process| {
        let builder =
            if R::CREATES_CLUSTER { Services::builder().bootstrap(true) } else { Services::builder() };
        let services = builder.start(&process).await?;
        let retention = Retention { age: Duration::from_secs(3600), ..Retention::default() };
        let streams = Streams::start_with(&process, retention).await?;
        let orders = process
            .join(Store::on(devts::rt::directory(&process.path("orders")?)?).machine::<R>())
            .await?
            .into();
        services.queue::<String>(NAME).workers(8, async |job| say(format_args!("ran {job}")));
        let instance = Instance::<R> { process, services, streams, orders };
        instance.process.run_until(instance.serve()).await
    })
}

struct Instance<R: Release> {
    process: Process,
    services: Services,
    streams: Streams,
    orders: StoreHandle<R>,
}

impl<R: Release> Instance<R> {
    /// Like an HTTP server, this returns after the shutdown signal once its subscriptions have ended.
    async fn serve(&self) {
        let clock = self.orders.node();
        let writes = join4(
            keep_writing(clock, INTERVAL, "job", async |id| Ok(self.services.queue(NAME).push(id).await?)),
            keep_writing(clock, INTERVAL, "message", async |id| Ok(self.streams.append(NAME, id).await?)),
            keep_writing(clock, INTERVAL, "order", async |id| Ok(self.orders.apply(R::order(id)).await?)),
            keep_writing(clock, INTERVAL, "key", async |id| Ok(self.services.kv().put(id, "").await?)),
        );
        let subscriptions = join3(
            self.streams.subscribe::<String>(NAME, None).count(),
            self.services.subscribe::<String>(NAME).count(),
            self.services.presence(NAME).follow::<String>().count(),
        );
        let server = join3(self.execute_commands(), self.process.shutdown_signal(), subscriptions);
        select(pin!(writes), pin!(server)).await;
    }

    async fn execute_commands(&self) {
        child::serve(async |command| match command {
            ["probe"] => Ok(self.process.can_serve().map(|()| String::new())?),
            ["list"] => Ok(self.list().await?.join(" ")),
            _ => Err(Error::msg("unknown command")),
        })
        .await;
        self.process.drain();
    }

    /// Writes to each store, which proves its quorum, and returns the ids of all orders, keys and messages.
    async fn list(&self) -> Result<Vec<String>> {
        self.services.store().put("quorum", "").await?;
        self.orders.apply(R::order("quorum".into())).await?;
        let end = self.streams.append(NAME, "quorum".to_owned()).await?;
        let mut ids = self.orders.read(R::orders).await?;
        ids.extend(self.services.kv().scan("key/").await?.into_iter().map(|(key, _)| key));
        let mut history = self.streams.subscribe::<String>(NAME, Cursor::OLDEST);
        while let Some(entry) = history.next().await.filter(|entry| entry.cursor != end) {
            if let StreamItem::Message(id) = entry.item {
                ids.push(id);
            }
        }
        Ok(ids)
    }
}
