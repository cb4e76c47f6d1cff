//! Makes one call in each [`Way`].

use super::board::Effect;
use super::instance::Instance;
use super::service::Service;
use super::shop::{BLOCKS_PER_MIB, Download, Quote, Restocked, request_outcome};
use super::store::{self, with_store};
use super::watchers::WATCHED;
use super::ways::{Operation, Way};
use super::web::{KEYS, NUMBERS};
use devts::errors::RequestError;
use devts::toolkit::to_cbor;
use devts::{Bytes, Channel, Result};
use devts_fixtures::SECOND;
use devts_fixtures::load::Outcome;
use devts_fixtures::store::download;
use devts_fixtures::store::workload::remote_outcome;
use devts_store::StoreError;
use std::sync::Arc;
use std::time::Duration;
use tower_sessions::Session;

const BULK_BLOCKS: u32 = 8 * BLOCKS_PER_MIB;

fn outcome<T, E>(result: std::result::Result<T, E>) -> Outcome {
    if result.is_ok() { Outcome::Served } else { Outcome::OtherError }
}

impl Service {
    /// Makes one call on the instance `via`. A `timeout` replaces the default of a request or a store.
    pub(super) async fn call(&self, via: usize, operation: Operation, timeout: Option<Duration>) -> Outcome {
        let instance = self.instance(via);
        let Instance { shop, store, web, .. } = &*instance;
        let peer = || operation.peer.expect("this way addresses a peer");
        let number = self.unique_number();
        let received = || Effect::Received { instance: peer(), number };
        match operation.way {
            Way::Request => {
                let request = shop.request(self.instance(peer()).shop.id(), Quote);
                request_outcome(match timeout {
                    Some(timeout) => request.timeout(timeout).await,
                    None => request.await,
                })
            }
            Way::ByKey => {
                request_outcome(shop.request_owner(shop.kind(), &self.keys[peer()], Quote).idempotent().await)
            }
            Way::Event => self.restock(via, number).await,
            Way::Download => outcome(self.download(via, peer(), 1, 1).await),
            Way::BulkDownload => outcome(self.download(via, peer(), BULK_BLOCKS, BULK_BLOCKS).await),
            Way::Command => store.within(timeout).command().await,
            Way::Read => store.within(timeout).read().await,
            Way::Subscribe => self.until(received(), store.announce(number)).await,
            Way::Job => {
                let push = async { outcome(web.services.queue(NUMBERS).push(number).await) };
                self.until(Effect::JobCompleted(number), push).await
            }
            Way::Login => outcome(log_in(&instance).await),
            Way::RateLimit => {
                outcome(web.services.rate_limiter("api", 100, 60 * SECOND).check(number.to_string()).await)
            }
            Way::Kv => {
                let put = async { outcome(web.services.kv().put(format!("{KEYS}{number}"), "value").await) };
                self.until(received(), put).await
            }
            Way::Topic => {
                self.until(received(), async { outcome(web.services.publish(NUMBERS, number).await) }).await
            }
            Way::Stream => {
                self.until(received(), async { outcome(web.streams.append(NUMBERS, number).await) }).await
            }
            _ => unreachable!("no instance makes such a call"),
        }
    }

    /// Makes one call in a way that [is from outside](Way::is_from_outside).
    pub(super) async fn call_from_outside(&self, way: Way) -> Outcome {
        let store = &self.client.store;
        match way {
            Way::RemoteWrite => remote_outcome(
                store.apply(store::NAME, to_cbor(&bytes::Bytes::from("remote")).unwrap().into()).await,
            ),
            Way::RemoteRead => remote_outcome(store.get("limit").await),
            Way::RemotePush => outcome(self.client.queues.push(NUMBERS, &self.unique_number()).await),
            Way::RemoteWatch | Way::RemoteKvWatch => self.change_watched_key(way).await,
            Way::RemoteStream => outcome(self.client.streams.read::<u64>(NUMBERS, None).await),
            Way::RemoteBackup => remote_outcome(download(store.clone()).await.map_err(|error| match error {
                RequestError::Busy { .. } => StoreError::Busy,
                error => StoreError::Request(error.into()),
            })),
            Way::Schedule => outcome(self.board.expect(Effect::RunCompleted).await),
            Way::Lease => outcome(self.board.expect(Effect::LeaseStep).await),
            _ => unreachable!("only an instance makes such a call"),
        }
    }

    async fn change_watched_key(&self, way: Way) -> Outcome {
        let writer = self.instance(self.healthy);
        let number = self.unique_number();
        let key = format!("{WATCHED}{number}");
        let put = async {
            match way {
                Way::RemoteWatch => with_store!(&writer.store, |store| outcome(store.put(key, "").await)),
                _ => outcome(writer.web.services.kv().put(key, "").await),
            }
        };
        self.until(Effect::Watched(number), put).await
    }

    /// Makes a call, and if that succeeds, waits for its effect.
    async fn until(&self, effect: Effect, call: impl Future<Output = Outcome>) -> Outcome {
        let posted = self.board.expect(effect);
        match call.await {
            Outcome::Served => outcome(posted.await),
            failure => failure,
        }
    }

    /// Emits an event, and waits until `everywhere` has confirmed it.
    async fn restock(&self, via: usize, number: u64) -> Outcome {
        let instances = self.instances();
        let origin = &instances[via];
        origin.stock.with(|stock| stock.insert(number));
        let result = origin.shop.emit(Restocked(number)).everywhere().await;
        if result.is_ok() {
            instances.iter().for_each(|instance| instance.confirmed.borrow_mut().push((via, number)));
        }
        outcome(result)
    }

    /// Opens a channel with `offered` blocks, and returns it after reading `wanted` of them.
    pub(super) async fn download(
        &self,
        origin: usize,
        from: usize,
        offered: u32,
        wanted: u32,
    ) -> Result<Channel<(), Bytes>> {
        let sender = self.instance(from).shop.id();
        let channel = self.instance(origin).shop.open(sender, Download(offered)).await?;
        for _ in 0..wanted {
            channel.recv().await?.expect("the channel is closed after its last block");
        }
        Ok(channel)
    }
}

async fn log_in(instance: &Instance) -> Result {
    let sessions = instance.web.services.sessions().ids_from(instance.hardware.host.clone());
    let session = Session::new(None, Arc::new(sessions), None);
    session.insert("user", "Ada").await?;
    Ok(session.save().await?)
}
