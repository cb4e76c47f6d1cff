//! Tests that a new command waits for every node that may return, and that no other command does.

use crate::leader_changes::leader;
use crate::mixed_versions::{Later, LaterOrder};
use devts::Result;
use devts::rt::Runtime;
use devts::sim::{self, Fault, World};
use devts_fixtures::SECOND;
use devts_fixtures::store::hosts::{start, start_all, stop_all, with_hosts};
use devts_fixtures::store::machines::{Order, Stock};
use devts_nodes::backup::Backups;
use devts_store::{At, Machine, Store, StoreError, StoreHandle};
use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};

/// Starts a store on the previous version. It has applied no command yet.
async fn deploy(world: &World, hosts: &[sim::Machine]) -> Result<Vec<StoreHandle<Stock>>> {
    let mut stores = start_all::<Stock>(&hosts[..3]).await?;
    stores[0].get("key").await?;
    stores.extend(start_all(&hosts[3..]).await?);
    world.sleep(2 * SECOND).await;
    Ok(stores)
}

async fn upgrade<M: Machine>(
    old: &[StoreHandle<Stock>],
    hosts: &[sim::Machine],
) -> Result<Vec<StoreHandle<M>>> {
    let mut new = Vec::new();
    for (old, host) in old.iter().zip(hosts) {
        old.node().stop().await?;
        let store = start::<M>(host).await?;
        store.node().sleep(2 * SECOND).await;
        new.push(store);
    }
    Ok(new)
}

#[track_caller]
fn assert_held(reply: std::result::Result<u64, StoreError>) {
    assert!(matches!(reply, Err(StoreError::NotYet { .. } | StoreError::Unresponsive { .. })), "{reply:?}");
}

/// With five nodes, the paused one is dropped from the Raft configuration, whether it has voted or not.
#[test]
#[ignore = "slow"]
fn new_command_waits_for_a_paused_node() {
    for (count, paused) in [(3, 2), (5, 2), (5, 4)] {
        with_hosts(1, async |world, hosts| {
            let mut hosts = hosts[..count].to_vec();
            let mut old = deploy(world, &hosts).await?;
            world.apply(&Fault::Pause { node: hosts.remove(paused).id(), time: 55 * SECOND })?;
            let resumed = world.sleep(60 * SECOND);
            let paused = old.remove(paused);
            world.sleep(8 * SECOND).await;
            let mut new = Vec::new();
            for host in &hosts {
                // A graceful stop would wait for the paused voter.
                world.apply(&Fault::kill(host.id()))?;
                new.push(start::<Later>(&host.start()).await?);
                world.sleep(2 * SECOND).await;
            }
            assert_eq!(new[0].apply(LaterOrder::Tea(1)).await, Ok(1));
            assert_held(new[0].apply(LaterOrder::Rice(1)).await);
            resumed.await;
            assert_eq!(paused.apply(Order::Tea(1)).await, Ok(2));
            Ok(())
        });
    }
}

/// The three commands share one query, which the old node rejects as a whole.
#[test]
fn rejected_command_neither_fails_nor_reorders_the_others_of_its_batch() {
    with_hosts(1, async |world, hosts| {
        let old = deploy(world, &hosts[..3]).await?;
        let new = upgrade::<Later>(&old[..2], hosts).await?;
        let orders = [LaterOrder::Tea(1), LaterOrder::Rice(1), LaterOrder::Tea(10)];
        let replies = join_all(orders.map(|order| new[0].apply(order))).await;
        assert_eq!(replies, [Ok(1), Err(StoreError::NotYet { node: old[2].node().id() }), Ok(11)]);
        Ok(())
    });
}

#[test]
fn new_command_waits_for_a_member_that_has_not_introduced_itself() {
    with_hosts(2, async |world, hosts| {
        let old = deploy(world, &hosts[..3]).await?;
        let hang = old[2].node().call(|_, cx| Box::pin(cx.sleep(40 * SECOND)));
        let attempt = async {
            Result::Ok(upgrade::<Later>(&old[..2], hosts).await?[1].apply(LaterOrder::Rice(1)).await)
        };
        assert_held(join(hang, attempt).await.1?);
        assert_eq!(old[2].apply(Order::Tea(1)).await, Ok(1));
        Ok(())
    });
}

#[test]
fn only_a_new_command_waits_for_a_voter_that_is_down_while_the_others_restart() {
    with_hosts(3, async |world, hosts| {
        stop_all(&deploy(world, &hosts[..3]).await?).await?;
        let mut new = start_all::<Later>(&hosts[..2]).await?;
        assert_eq!(new[0].apply(LaterOrder::Tea(1)).await, Ok(1));
        assert_held(new[0].apply(LaterOrder::Rice(1)).await);
        new.push(start(&hosts[2]).await?);
        assert_eq!(new[2].apply(LaterOrder::Rice(1)).await, Ok(1));
        world.sleep(SECOND).await;
        stop_all(&new).await?;
        assert_eq!(start_all::<Later>(&hosts[..2]).await?[0].apply(LaterOrder::Rice(1)).await, Ok(2));
        Ok(())
    });
}

#[test]
fn new_command_waits_for_a_voter_that_is_being_rolled_back() {
    with_hosts(4, async |world, hosts| {
        let new = upgrade::<Later>(&deploy(world, &hosts[..3]).await?, hosts).await?;
        new[2].node().stop().await?;
        world.sleep(SECOND).await;
        assert_held(new[0].apply(LaterOrder::Rice(1)).await);
        assert_eq!(start::<Stock>(&hosts[2]).await?.apply(Order::Tea(1)).await, Ok(1));
        Ok(())
    });
}

/// The leader hangs, so the command is admitted and then has to be sent again.
#[test]
fn admitted_command_is_checked_again_after_a_rollback() {
    with_hosts(5, async |world, hosts| {
        let new = upgrade::<Later>(&deploy(world, &hosts[..3]).await?, hosts).await?;
        let leader = leader(&new).await?;
        let rolled_back = &hosts[(leader + 1) % 3];
        let hang = new[leader].node().call(|_, cx| Box::pin(cx.sleep(15 * SECOND)));
        let roll_back = async {
            world.sleep(SECOND / 10).await;
            world.apply(&Fault::kill(rolled_back.id()))?;
            start::<Stock>(&rolled_back.start()).await
        };
        let (_, (reply, old)) =
            join(hang, join(new[(leader + 2) % 3].apply(LaterOrder::Rice(1)), roll_back)).await;
        assert_held(reply);
        assert_eq!(old?.apply(Order::Tea(1)).await, Ok(1));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn unused_command_is_no_longer_new_once_the_upgrade_has_settled() {
    with_hosts(6, async |world, hosts| {
        let new = upgrade::<Later>(&deploy(world, &hosts[..3]).await?, hosts).await?;
        world.sleep(310 * SECOND).await;
        new[2].node().stop().await?;
        world.sleep(SECOND).await;
        assert_eq!(new[0].apply(LaterOrder::Rice(1)).await, Ok(1));
        Ok(())
    });
}

/// A version of `Stock` that orders rice a second after tea.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Restocking(Later);

impl Machine for Restocking {
    const NAME: &'static str = Later::NAME;
    type Command = LaterOrder;
    type Reply = u64;

    fn apply(&mut self, order: LaterOrder, at: &mut At) -> u64 {
        if matches!(order, LaterOrder::Tea(_)) {
            at.timers::<Self>().set_after("rice", SECOND, &LaterOrder::Rice(1)).unwrap();
        }
        self.0.apply(order, at)
    }
}

#[test]
fn timer_with_a_new_command_waits_for_a_voter_that_is_down() {
    with_hosts(7, async |world, hosts| {
        stop_all(&deploy(world, &hosts[..3]).await?).await?;
        let new = start_all::<Restocking>(&hosts[..2]).await?;
        let rice_after_tea = async || {
            new[0].apply(LaterOrder::Tea(1)).await?;
            world.sleep(5 * SECOND).await;
            new[0].read(|stock| stock.0.rice).await
        };
        assert_eq!(rice_after_tea().await, Ok(0));
        let third = start::<Restocking>(&hosts[2]).await?;
        world.sleep(5 * SECOND).await;
        third.node().stop().await?;
        assert_eq!(rice_after_tea().await, Ok(2));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn only_an_unused_command_waits_for_a_silent_member_after_a_late_rollback() {
    with_hosts(8, async |world, hosts| {
        let new = upgrade::<Later>(&deploy(world, &hosts[..3]).await?, hosts).await?;
        world.sleep(310 * SECOND).await;
        stop_all(&new).await?;
        // The node starts alone, so that no peer learns of its binary.
        let store = Store::on(Runtime::disk(&hosts[2], "store".as_ref())?).machine::<Stock>();
        let old: StoreHandle<Stock> = devts::join(Vec::<&str>::new(), store)
            .expect(1)
            .bind(4000)
            .runtime(hosts[2].clone())
            .await?
            .into();
        let hang = old.node().call(|_, cx| Box::pin(cx.sleep(40 * SECOND)));
        let attempt = async {
            let new = start_all::<Later>(&hosts[..2]).await?;
            assert_eq!(new[0].apply(LaterOrder::Tea(1)).await, Ok(1));
            Result::Ok(new[0].apply(LaterOrder::Rice(1)).await)
        };
        assert_held(join(hang, attempt).await.1?);
        assert_eq!(old.apply(Order::Tea(1)).await, Ok(2));
        Ok(())
    });
}

#[derive(Serialize, Deserialize)]
enum Update<P> {
    Delivery { status: Status },
    Payment { status: P },
}

#[derive(Serialize, Deserialize)]
enum Status {
    Open,
    Cancelled,
}

#[derive(Serialize, Deserialize)]
enum FirstPaymentStatus {
    Open,
}

macro_rules! shop {
    ($name:ident, $payment_status:ty) => {
        #[derive(Default, Serialize, Deserialize)]
        struct $name;

        impl Machine for $name {
            const NAME: &'static str = "shop";
            type Command = Update<$payment_status>;
            type Reply = u64;

            fn apply(&mut self, _: Self::Command, _: &mut At) -> u64 {
                0
            }
        }
    };
}
shop!(FirstShop, FirstPaymentStatus);
shop!(SecondShop, Status);

#[test]
fn new_variant_waits_although_another_command_has_its_name() {
    with_hosts(9, async |world, hosts| {
        let old = start_all::<FirstShop>(&hosts[..3]).await?;
        old[0].get("key").await?;
        world.sleep(2 * SECOND).await;
        stop_all(&old).await?;
        let new = start_all::<SecondShop>(&hosts[..2]).await?;
        assert_eq!(new[0].apply(Update::Delivery { status: Status::Cancelled }).await, Ok(0));
        assert_held(new[0].apply(Update::Payment { status: Status::Cancelled }).await);
        Ok(())
    });
}

#[test]
fn backup_that_one_release_cannot_read_replaces_no_replica() {
    for rolled_back in 0..3 {
        with_hosts(10, async |world, hosts| {
            let mut new = start_all::<Later>(&hosts[..3]).await?;
            let backups = Backups::new(new[(rolled_back + 1) % 3].node());
            let empty = backups.take().await?;
            new[0].apply(LaterOrder::Rice(1)).await?;
            let with_rice = backups.take().await?;
            backups.replace(&empty).await?;
            new[0].apply(LaterOrder::Tea(1)).await?;
            new.remove(rolled_back).node().stop().await?;
            let old = start::<Stock>(&hosts[rolled_back]).await?;
            world.sleep(2 * SECOND).await;

            let error = format!("{:?}", backups.replace(&with_rice).await.unwrap_err());
            assert!(error.contains("unknown field `rice`"), "{error}");
            assert_eq!(old.apply(Order::Tea(1)).await, Ok(2));
            for store in &new {
                assert_eq!(store.read(|stock| stock.rice).await, Ok(0));
            }
            Ok(())
        });
    }
}
