//! The plain node of each instance, and the calls that it serves.

use devts::errors::RequestError;
use devts::handlers::{Deferred, Reply};
use devts::rt::Runtime;
use devts::sim::{Machine, Shared};
use devts::{Bytes, Channel, Context, Event, Node, Result};
use devts_fixtures::load::Outcome;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

static BLOCK: [u8; 32 << 10] = [0; _];
pub(super) const BLOCKS_PER_MIB: u32 = (1 << 20) / BLOCK.len() as u32;

/// A request that takes the handler's time.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("shop.quote", reply = u8)]
pub(super) struct Quote;

/// An event that takes the handler's time, with a unique number.
#[derive(Serialize, Deserialize, Event)]
#[event("shop.restocked")]
pub(super) struct Restocked(pub(super) u64);

/// A long poll for news that never come.
#[derive(Serialize, Deserialize, Event)]
#[event("shop.poll", reply = u8)]
pub(super) struct Poll;

/// A write that takes time on one instance only.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("shop.write", reply = u8)]
pub(super) struct Write {
    pub(super) slower: usize,
    pub(super) cost: Duration,
}

/// Makes the handler wait for a database that responds only after this time.
#[derive(Serialize, Deserialize, Event)]
#[event("shop.query")]
pub(super) struct Query(pub(super) Duration);

/// Opens a channel with this many blocks.
#[derive(Serialize, Deserialize, Event)]
#[event("shop.download")]
pub(super) struct Download(pub(super) u32);

pub(super) struct Shop {
    host: Machine,
    index: usize,
    cost: Duration,
    polls: Vec<Reply<u8>>,
    /// The numbers of the [`Restocked`] events that this node has emitted or handled.
    pub(super) stock: Shared<BTreeSet<u64>>,
}

impl Shop {
    pub(super) fn new(host: &Machine, index: usize, cost: Duration) -> Shop {
        Shop { host: host.clone(), index, cost, polls: Vec::new(), stock: Shared::default() }
    }
}

#[devts::node("shop")]
impl Node for Shop {
    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        self.stock.with(|stock| stock.clone())
    }

    #[restore]
    fn restore(&mut self, numbers: BTreeSet<u64>) {
        self.stock.with(|stock| stock.extend(numbers));
    }

    #[on]
    async fn quote(&mut self, _: Quote) -> u8 {
        self.host.sleep(self.cost).await;
        0
    }

    #[on]
    async fn restocked(&mut self, Restocked(number): Restocked) {
        self.host.sleep(self.cost).await;
        self.stock.with(|stock| stock.insert(number));
    }

    #[on]
    fn poll(&mut self, _: Poll, cx: &mut Context<Self>) -> Deferred<u8> {
        self.polls.retain(Reply::is_awaited);
        let (reply, deferred) = cx.defer();
        self.polls.push(reply);
        deferred
    }

    #[on]
    async fn write(&mut self, write: Write) -> u8 {
        if write.slower == self.index {
            self.host.sleep(write.cost).await;
        }
        0
    }

    #[on]
    async fn query(&mut self, Query(time): Query) {
        self.host.sleep(time).await;
    }

    #[on]
    fn download(&mut self, Download(blocks): Download, cx: &mut Context<Self>) -> Result {
        let channel: Channel<Bytes, ()> = cx.accept()?;
        cx.spawn(async move {
            for _ in 0..blocks {
                if channel.send(Bytes::from_static(&BLOCK)).await.is_err() {
                    return;
                }
            }
            channel.close();
        });
        Ok(())
    }
}

pub(super) fn request_outcome<T>(result: std::result::Result<T, RequestError>) -> Outcome {
    match result {
        Ok(_) => Outcome::Served,
        Err(RequestError::Busy { .. }) => Outcome::Busy,
        Err(RequestError::Timeout { .. }) => Outcome::Unknown,
        Err(_) => Outcome::OtherError,
    }
}
