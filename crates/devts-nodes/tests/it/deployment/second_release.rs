//! A service with a map, jobs and a stream gains a field in its messages, and is deployed under faults.

use devts::sim::{Release, seeds};
use devts::{Error, Process, Result};
use devts_nodes::Services;
use devts_nodes::streams::{Cursor, Retention, StreamItem, Streams};
use futures_util::future::{Either, select};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::pin::pin;
use std::time::Duration;

trait Message: Serialize + DeserializeOwned + Send + Sync + 'static {
    fn new(key: u64) -> Self;
    fn key(&self) -> u64;
}

#[derive(Serialize, Deserialize)]
struct Order1 {
    key: u64,
}

impl Message for Order1 {
    fn new(key: u64) -> Order1 {
        Order1 { key }
    }
    fn key(&self) -> u64 {
        self.key
    }
}

#[derive(Serialize, Deserialize)]
struct Order2 {
    key: u64,
    #[serde(default)]
    is_urgent: bool,
}

impl Message for Order2 {
    fn new(key: u64) -> Order2 {
        Order2 { key, is_urgent: true }
    }
    fn key(&self) -> u64 {
        self.key
    }
}

struct Shop<M> {
    services: Services,
    streams: Streams,
    message: PhantomData<M>,
}

impl<M: Message> Release for Shop<M> {
    async fn start(process: &Process) -> Result<Self> {
        let services = Services::start(process).await?;
        // Wall clocks jump by days, which must not expire the messages.
        let retention = Retention { age: Duration::from_secs(30 * 24 * 3600), ..Retention::default() };
        let streams = Streams::start_with(process, retention).await?;
        let store = services.store().clone();
        services.queue::<M>("orders").workers(4, move |order: M| {
            let put = store.put(format!("order/{}", order.key()), "");
            async move { put.await.map(drop) }
        });
        Ok(Shop { services, streams, message: PhantomData })
    }

    async fn write(&self, key: u64) -> Result<String> {
        let part = ["map", "job", "stream"][key as usize % 3];
        match part {
            "map" => self.services.kv().put(format!("order/{key}"), "").everywhere().await?,
            "job" => _ = self.services.queue("orders").push(M::new(key)).await?,
            _ => _ = self.streams.append("orders", M::new(key)).await?,
        }
        Ok(part.into())
    }

    async fn read(&self) -> Result<BTreeMap<u64, String>> {
        let entries = self.services.kv().scan("order/").await?.into_iter().map(|(key, _)| (key, "map"));
        let jobs = self.services.store().scan("order/").await?.into_iter().map(|(key, _)| (key, "job"));
        let mut orders = BTreeMap::new();
        for (key, part) in entries.chain(jobs).collect::<Vec<_>>() {
            orders.insert(key.trim_start_matches("order/").parse()?, part.into());
        }
        let mut history = self.streams.subscribe::<M>("orders", Cursor::OLDEST);
        let mut replayed = pin!(self.services.kv().node().sleep(Duration::from_millis(500)));
        while let Either::Left((Some(entry), _)) = select(pin!(history.next()), &mut replayed).await {
            if let StreamItem::Message(order) = entry.item
                && orders.insert(order.key(), "stream".into()).is_some()
            {
                return Err(Error::msg(format!("the stream has order {} twice", order.key())));
            }
        }
        Ok(orders)
    }
}

#[test]
#[ignore = "slow"]
fn services_with_streams_survive_deployments() {
    seeds(2).twice(0).check(|sim| sim.releases::<Shop<Order1>, Shop<Order2>>(3));
}
