//! Plants each mistake that compactions find in a large state, after compactions that have found none.

use bytes::Bytes;
use devts::Result;
use devts_fixtures::store::hosts::{start, start_all, stop_all, with_hosts};
use devts_fixtures::{SECOND, gauge, logs};
use devts_store::{At, Machine, StoreHandle};
use futures_util::future::try_join3;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const PAGE: usize = 1_000_000;
/// More than a turn ever encodes, so that only replays see the state.
const MANY_PAGES: u32 = 35;
/// An idle store of that size takes a sample within this time.
const SAMPLE: Duration = Duration::from_secs(130);

/// `R` is the release of the records. The binary of one replica has another `PRICE`.
#[derive(Default, Serialize, Deserialize)]
struct Archive<R, const PRICE: u64 = 1> {
    records: BTreeMap<u32, R>,
    #[serde(skip)]
    discount: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Record {
    page: Bytes,
    amount: Amount,
}

/// A later release of [`Record`].
#[derive(Default, Serialize, Deserialize)]
struct NotedRecord {
    page: Bytes,
    amount: Amount,
    note: Option<String>,
}

/// Does not round-trip: `Whole` is deserialized as `Fraction`.
#[derive(Default, Serialize, Deserialize)]
#[serde(untagged)]
enum Amount {
    #[default]
    Unknown,
    Fraction(f64),
    Whole(u64),
}

trait Release: Default + Serialize + DeserializeOwned + Send + 'static {
    fn new(page: Bytes, amount: Amount, note: Option<String>) -> Self;
}

impl Release for Record {
    fn new(page: Bytes, amount: Amount, _: Option<String>) -> Record {
        Record { page, amount }
    }
}

impl Release for NotedRecord {
    fn new(page: Bytes, amount: Amount, note: Option<String>) -> NotedRecord {
        NotedRecord { page, amount, note }
    }
}

#[derive(Serialize, Deserialize)]
enum Change {
    Page(u32, Bytes),
    Charge,
    ChargeWholeAmount,
    Note(String),
    SetDiscount(u64),
}

impl<R: Release, const PRICE: u64> Machine for Archive<R, PRICE> {
    const NAME: &'static str = "archive";
    type Command = Change;
    type Reply = ();

    fn apply(&mut self, change: Change, _: &mut At) {
        let price = Amount::Fraction(PRICE as f64 - self.discount as f64);
        let (key, record) = match change {
            Change::Page(number, page) => (number, R::new(page, Amount::Unknown, None)),
            Change::Charge => (u32::MAX, R::new(Bytes::new(), price, None)),
            Change::ChargeWholeAmount => (u32::MAX, R::new(Bytes::new(), Amount::Whole(PRICE), None)),
            Change::Note(note) => (u32::MAX, R::new(Bytes::new(), Amount::Unknown, Some(note))),
            Change::SetDiscount(discount) => return self.discount = discount,
        };
        self.records.insert(key, record);
    }
}

async fn write_pages<M: Machine<Command = Change>>(store: &StoreHandle<M>, pages: u32) -> Result {
    for number in 0..pages {
        store.apply(Change::Page(number, vec![7; PAGE].into())).await?;
        store.node().sleep(SECOND / 10).await;
    }
    Ok(())
}

/// Writes all pages, and waits until a sample has compacted them without a complaint.
async fn fill<M: Machine<Command = Change>>(store: &StoreHandle<M>, pages: u32) -> Result {
    logs::capture();
    write_pages(store, pages).await?;
    store.node().sleep(SAMPLE).await;
    assert_eq!(logs::lines("WARN"), [""; 0]);
    Ok(())
}

#[test]
#[ignore = "slow"]
fn large_state_that_changes_when_it_is_decoded_is_not_stored() {
    with_hosts(1, async |world, hosts| {
        let stores = start_all::<Archive<NotedRecord>>(&hosts[..3]).await?;
        fill(&stores[0], MANY_PAGES).await?;
        stores[0].apply(Change::ChargeWholeAmount).await?;
        world.sleep(SAMPLE).await;
        assert_eq!(logs::count("it changes when it is serialized and deserialized"), 3);
        assert_eq!(gauge(stores[0].node(), "devts_store_state_unstorable").await, Some(1));
        stop_all(&stores).await
    });
}

#[test]
#[ignore = "slow"]
fn replicas_of_a_large_state_that_differ_in_one_number_are_reported() {
    with_hosts(2, async |world, hosts| {
        let (first, _second, _third) = try_join3(
            start::<Archive<NotedRecord>>(&hosts[0]),
            start::<Archive<NotedRecord>>(&hosts[1]),
            start::<Archive<NotedRecord, 2>>(&hosts[2]),
        )
        .await?;
        fill(&first, MANY_PAGES).await?;
        first.apply(Change::Charge).await?;
        world.sleep(2 * SAMPLE).await;
        assert!(logs::count("the nodes have different states of `archive`") >= 3);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn rollback_of_a_large_state_is_refused_only_once_it_would_lose_a_field() {
    with_hosts(3, async |world, hosts| {
        let stores = start_all::<Archive<NotedRecord>>(&hosts[..3]).await?;
        fill(&stores[0], MANY_PAGES).await?;
        write_pages(&stores[0], MANY_PAGES).await?; // enough for a checkpoint of the compacted state
        stores[2].node().stop().await?;
        let rolled_back = start::<Archive<Record>>(&hosts[2]).await?;
        assert_eq!(rolled_back.read(|archive| archive.records.len()).await?, MANY_PAGES as usize);
        rolled_back.node().stop().await?;

        stores[0].apply(Change::Note("keep".into())).await?;
        world.sleep(SAMPLE).await;
        write_pages(&stores[0], MANY_PAGES + 5).await?;
        stores[1].node().stop().await?;
        let refused = format!("{:?}", start::<Archive<Record>>(&hosts[1]).await.map(drop));
        assert!(refused.contains("unknown field `records.note`"), "{refused}");
        Ok(())
    });
}

/// At each sample, the stored commands are about as large as the state, and both together exceed 32 MiB.
#[test]
#[ignore = "slow"]
fn field_that_is_not_serialized_is_reported_in_a_busy_state_of_20_mb() {
    const PAGES: u32 = 20;
    with_hosts(4, async |world, hosts| {
        let stores = start_all::<Archive<NotedRecord>>(&hosts[..3]).await?;
        write_pages(&stores[0], PAGES).await?;
        stores[0].apply(Change::SetDiscount(1)).await?;
        let started = world.now();
        while logs::count("does not reproduce the running state") < 3 {
            assert!(world.now() - started < 17 * 60 * SECOND, "no sample has covered the running state");
            for number in 0..PAGES - 1 {
                stores[0].apply(Change::Page(number, vec![8; PAGE].into())).await?;
                stores[0].apply(Change::Charge).await?;
                world.sleep(60 * SECOND / (PAGES - 1)).await;
            }
        }
        stop_all(&stores).await
    });
}
