//! Tests that upgrades and rollbacks of a state machine work, regardless of when checkpoints are taken.

use devts::Result;
use devts_fixtures::SECOND;
use devts_fixtures::store::hosts::{start, start_all, start_in, stop_all, with_hosts};
use devts_store::{At, Machine, StoreHandle};
use futures_util::future::try_join;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Serialize, Deserialize)]
enum Order {
    Register(String),
    /// Only lengthens the Raft log.
    Noise(String),
    Promote(String),
    ResetBonus,
}

/// The first release. Varying `BONUS` gives a release that only changes the default.
#[derive(Serialize, Deserialize)]
struct Shop<const BONUS: u64> {
    #[serde(default = "bonus::<BONUS>")]
    bonus: u64,
    customers: BTreeMap<String, Customer>,
}

fn bonus<const BONUS: u64>() -> u64 {
    BONUS
}

#[derive(Clone, Serialize, Deserialize)]
enum Customer {
    Person { credit: u64 },
}

impl<const BONUS: u64> Default for Shop<BONUS> {
    fn default() -> Self {
        Shop { bonus: BONUS, customers: BTreeMap::new() }
    }
}

impl<const BONUS: u64> Machine for Shop<BONUS> {
    const NAME: &'static str = "shop";
    const MAX_BYTES: usize = 8 << 20;
    type Command = Order;
    type Reply = usize;

    fn apply(&mut self, order: Order, _: &mut At) -> usize {
        match order {
            Order::Register(name) => _ = self.customers.insert(name, Customer::Person { credit: self.bonus }),
            Order::ResetBonus => self.bonus = BONUS,
            Order::Noise(_) | Order::Promote(_) => {}
        }
        self.customers.len()
    }
}

/// A release with new fields at two levels, whose defaults are not empty values.
#[derive(Default, Serialize, Deserialize)]
struct Tiered {
    #[serde(default)]
    bonus: u64,
    customers: BTreeMap<String, TieredCustomer>,
    #[serde(default)]
    top_tier: Tier,
}

#[derive(Serialize, Deserialize)]
enum TieredCustomer {
    Person {
        credit: u64,
        #[serde(default)]
        tier: Tier,
    },
}

#[derive(Default, Serialize, Deserialize)]
enum Tier {
    #[default]
    Basic,
    Gold,
}

impl Machine for Tiered {
    const NAME: &'static str = "shop";
    const MAX_BYTES: usize = 8 << 20;
    type Command = Order;
    type Reply = usize;

    fn apply(&mut self, order: Order, _: &mut At) -> usize {
        let customer = |tier| TieredCustomer::Person { credit: self.bonus, tier };
        match order {
            Order::Register(name) => _ = self.customers.insert(name, customer(Tier::Basic)),
            Order::Promote(name) => _ = self.customers.insert(name, customer(Tier::Gold)),
            Order::ResetBonus => self.bonus = 0,
            Order::Noise(_) => {}
        }
        self.customers.len()
    }
}

/// A release without `bonus`: either after its removal, or from before it was added.
#[derive(Default, Serialize, Deserialize)]
struct WithoutBonus {
    #[serde(default, skip_serializing)]
    #[expect(dead_code, reason = "it only accepts the removed field")]
    bonus: IgnoredAny,
    customers: BTreeMap<String, Customer>,
}

impl Machine for WithoutBonus {
    const NAME: &'static str = "shop";
    type Command = Order;
    type Reply = usize;

    fn apply(&mut self, _: Order, _: &mut At) -> usize {
        self.customers.len()
    }
}

async fn credit<const BONUS: u64>(shop: &StoreHandle<Shop<BONUS>>, name: &'static str) -> Result<u64> {
    let Customer::Person { credit } = shop.read(move |shop| shop.customers[name].clone()).await?;
    Ok(credit)
}

/// Writes enough for compactions and checkpoints, and for an absent node to need a snapshot.
async fn force_checkpoints<M: Machine<Command = Order>>(store: &StoreHandle<M>) -> Result {
    for _ in 0..12 {
        store.apply(Order::Noise("x".repeat(900_000))).await?;
    }
    store.node().sleep(2 * SECOND).await; // the last checkpoint waits for a second
    Ok(())
}

#[test]
fn changed_default_does_not_rewrite_history() {
    with_hosts(1, async |_, hosts| {
        let old = start_all::<Shop<10>>(&hosts[..3]).await?;
        old[0].apply(Order::Register("ada".into())).await?;
        stop_all(&old).await?;
        let mut new = start_all::<Shop<25>>(&hosts[..3]).await?;
        new[0].apply(Order::Register("bob".into())).await?;
        new.push(start(&hosts[3]).await?);
        for shop in &new {
            assert_eq!([credit(shop, "ada").await?, credit(shop, "bob").await?], [10, 10]);
        }
        Ok(())
    });
}

#[test]
fn nodes_with_different_defaults_bootstrap_with_the_same_state() {
    with_hosts(2, async |_, hosts| {
        let (old, new) = try_join(start_all::<Shop<10>>(&hosts[..2]), start::<Shop<25>>(&hosts[2])).await?;
        new.apply(Order::Register("ada".into())).await?;
        assert_eq!(credit(&new, "ada").await?, credit(&old[0], "ada").await?);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn old_binary_reads_checkpoints_and_snapshots_with_unused_new_fields() {
    with_hosts(3, async |_, hosts| {
        let old = start_all::<Shop<10>>(&hosts[..3]).await?;
        old[0].apply(Order::Register("ada".into())).await?;
        stop_all(&old).await?;
        let new = start_all::<Tiered>(&hosts[..3]).await?;
        new[0].apply(Order::Register("bob".into())).await?;
        force_checkpoints(&new[0]).await?;

        new[2].node().stop().await?;
        let rolled_back = start::<Shop<10>>(&hosts[2]).await?;
        assert_eq!(credit(&rolled_back, "bob").await?, 10);
        let from_snapshot = start::<Shop<10>>(&hosts[3]).await?;
        assert_eq!(from_snapshot.apply(Order::Register("cy".into())).await?, 3);

        force_checkpoints(&rolled_back).await?;
        rolled_back.node().stop().await?;
        assert_eq!(start::<Tiered>(&hosts[2]).await?.read(|shop| shop.customers.len()).await?, 3);
        Ok(())
    });
}

#[test]
fn old_binary_refuses_a_new_field_that_holds_data() {
    with_hosts(4, async |_, hosts| {
        let new = start_all::<Tiered>(&hosts[..3]).await?;
        new[0].apply(Order::Register("ada".into())).await?;
        new[0].apply(Order::Promote("bob".into())).await?;
        force_checkpoints(&new[0]).await?;

        new[2].node().stop().await?;
        let from_disk = format!("{:?}", start::<Shop<10>>(&hosts[2]).await.map(drop));
        assert!(from_disk.contains("unknown field `Person.tier`"), "{from_disk}");
        let from_snapshot = start_in::<Shop<10>>(&hosts[2], "empty").await?;
        let error = from_snapshot.node().stopped().await.unwrap_err().to_string();
        assert!(error.contains("unknown field `Person.tier`"), "{error}");
        Ok(())
    });
}

#[test]
fn changed_default_of_a_field_that_was_added_later_does_not_rewrite_history() {
    with_hosts(6, async |_, hosts| {
        let first = start_all::<WithoutBonus>(&hosts[..3]).await?;
        for shop in &first {
            shop.read(|_| ()).await?;
        }
        stop_all(&first).await?;
        let second = start_all::<Shop<10>>(&hosts[..3]).await?;
        second[0].apply(Order::Register("ada".into())).await?;
        stop_all(&second).await?;
        for shop in start_all::<Shop<25>>(&hosts[..3]).await? {
            assert_eq!(credit(&shop, "ada").await?, 10);
        }
        Ok(())
    });
}

/// The canary writes a checkpoint without the field, and is then rolled back.
#[test]
#[ignore = "slow"]
fn field_can_be_removed_as_documented() {
    with_hosts(5, async |world, hosts| {
        let founders = start_all::<Shop<25>>(&hosts[..3]).await?;
        founders[0].apply(Order::Noise(String::new())).await?;
        stop_all(&founders).await?;
        let old = start_all::<Shop<10>>(&hosts[..3]).await?;
        old[0].apply(Order::ResetBonus).await?;
        old[2].node().stop().await?;
        let canary = start::<WithoutBonus>(&hosts[2]).await?;
        force_checkpoints(&canary).await?;
        canary.node().stop().await?;
        let rolled_back = start::<Shop<10>>(&hosts[2]).await?;
        world.sleep(130 * SECOND).await;
        assert_eq!(rolled_back.read(|shop| shop.bonus).await?, old[0].read(|shop| shop.bonus).await?);
        Ok(())
    });
}
