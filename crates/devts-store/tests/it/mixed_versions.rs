//! Tests of state machines with mixed binaries, and of their size limits, in virtual time.

use devts::rt::Runtime;
use devts::sim::{self, Fault, MachineId, block_on};
use devts::{FeedItem, Result};
use devts_fixtures::store::download;
use devts_fixtures::store::hosts::{start_all, with_hosts};
use devts_fixtures::store::machines::{Order, Stock};
use devts_fixtures::{SECOND, logs, try_with_world};
use devts_store::{At, Check, Leases, Machine, RemoteStore, Store, StoreError, StoreHandle, leases, status};
use futures_util::future::{join, try_join_all, try_join3};
use serde::{Deserialize, Serialize, Serializer};
use std::future::{IntoFuture, pending};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The next version of `Stock`, which adds rice.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Later {
    tea: u64,
    #[serde(default)]
    pub(crate) rice: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum LaterOrder {
    Tea(u64),
    Rice(u64),
}

impl Machine for Later {
    const NAME: &'static str = "stock";
    type Command = LaterOrder;
    type Reply = u64;

    fn apply(&mut self, order: LaterOrder, _at: &mut At) -> u64 {
        let (stock, boxes) = match order {
            LaterOrder::Tea(boxes) => (&mut self.tea, boxes),
            LaterOrder::Rice(boxes) => (&mut self.rice, boxes),
        };
        *stock += boxes;
        *stock
    }
}

/// Starts one of three nodes.
async fn start<M: Machine>(runtime: &Arc<dyn Runtime>, at: u16) -> Result<StoreHandle<M>> {
    let disk = runtime.disk(Path::new(&format!("store-{at}")))?;
    let seeds = "127.0.0.1:4001,127.0.0.1:4002,127.0.0.1:4003";
    let node = devts::join(seeds, Store::on(disk).machine::<M>()).expect(3).bind(4000 + at);
    Ok(StoreHandle::from(node.runtime(runtime.clone()).await?))
}

#[test]
fn new_command_is_rejected_until_all_nodes_are_upgraded() {
    block_on(1, async |runtime| {
        let nodes =
            try_join3(start::<Stock>(&runtime, 1), start::<Stock>(&runtime, 2), start::<Later>(&runtime, 3));
        let (one, two, new) = nodes.await?;
        assert_eq!(new.apply(LaterOrder::Tea(1)).await?, 1);
        assert_eq!(one.apply(Order::Tea(1)).await?, 2);
        assert!(matches!(new.apply(LaterOrder::Rice(1)).await, Err(StoreError::NotYet { .. })));
        one.node().stop().await?;
        let one = start::<Later>(&runtime, 1).await?;
        let refused = new.apply(LaterOrder::Rice(1)).await;
        assert_eq!(refused, Err(StoreError::NotYet { node: two.node().id() }));
        two.node().stop().await?;
        let two = start::<Later>(&runtime, 2).await?;
        assert_eq!(new.apply(LaterOrder::Rice(3)).await?, 3);
        assert_eq!(two.read(|stock| (stock.tea, stock.rice)).await?, (2, 3));
        // The old binary must stop instead of dropping the `rice` field.
        one.node().stop().await?;
        if let Ok(old) = start::<Stock>(&runtime, 1).await {
            assert!(old.node().stopped().await.is_err());
        }
        assert_eq!(new.apply(LaterOrder::Tea(1)).await?, 3);
        Result::Ok(())
    })
    .unwrap();
}

#[test]
fn node_with_a_diverged_state_stops() {
    block_on(2, async |runtime| {
        let nodes = try_join3(
            start::<Stock>(&runtime, 1),
            start::<Stock>(&runtime, 2),
            start::<Stock<2>>(&runtime, 3),
        );
        let (one, two, wrong) = nodes.await?;
        assert_eq!(one.apply(Order::Tea(1)).await?, 1);
        let error = wrong.node().stopped().await.unwrap_err().to_string();
        assert!(error.contains("different states of `stock`"), "{error}");
        assert_eq!(two.apply(Order::Tea(1)).await?, 2);
        Result::Ok(())
    })
    .unwrap();
}

/// No state has a majority, so no node may stop. A rule that stops every minority would take down the whole
/// store.
#[test]
fn divergence_without_a_majority_is_logged_and_stops_no_node() {
    block_on(5, async |runtime| {
        logs::capture();
        let nodes = try_join3(
            start::<Stock<1>>(&runtime, 1),
            start::<Stock<2>>(&runtime, 2),
            start::<Stock<3>>(&runtime, 3),
        );
        let (one, two, three) = nodes.await?;
        assert_eq!(one.apply(Order::Tea(1)).await?, 1);
        runtime.sleep(10 * SECOND).await;
        assert!(logs::count("different states of `stock`") > 0);
        assert_eq!((two.apply(Order::Tea(1)).await?, three.apply(Order::Tea(1)).await?), (4, 9));
        Result::Ok(())
    })
    .unwrap();
}

#[expect(clippy::disallowed_types, reason = "the test needs a non-deterministic iteration order")]
type Unsorted = std::collections::HashSet<u64>;

/// A state whose iteration order differs between nodes.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Unordered(Unsorted);

impl Machine for Unordered {
    const NAME: &'static str = "unordered";
    type Command = u64;
    type Reply = usize;

    fn apply(&mut self, key: u64, _at: &mut At) -> usize {
        self.0.insert(key);
        self.0.len()
    }
}

#[test]
#[ignore = "slow"]
fn different_hash_set_orders_are_logged_and_stop_no_node() {
    block_on(6, async |runtime| {
        logs::capture();
        let nodes = try_join3(
            start::<Unordered>(&runtime, 1),
            start::<Unordered>(&runtime, 2),
            start::<Unordered>(&runtime, 3),
        );
        let (one, two, three) = nodes.await?;
        // With only two keys, a majority of the nodes has the same order by chance.
        for keys in [2, 10] {
            for key in 0..keys {
                one.apply(key).await?;
            }
            for store in [&one, &two, &three] {
                runtime.sleep(61 * SECOND).await;
                assert_eq!(store.apply(0).await?, keys as usize);
            }
        }
        assert!(logs::count("the state of `unordered` in different orders") > 0);
        Result::Ok(())
    })
    .unwrap();
}

/// A state with a field that is not serialized, and so is lost on every restart.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Forgetful {
    takings: u64,
    #[serde(skip)]
    price: u64,
}

impl Machine for Forgetful {
    const NAME: &'static str = "forgetful";
    type Command = ();
    type Reply = u64;

    fn apply(&mut self, (): (), _at: &mut At) -> u64 {
        self.price += 1;
        self.takings += self.price;
        self.takings
    }
}

/// All nodes would store the same wrong state, so no comparison between them could find it.
#[test]
fn dependence_on_an_unserialized_field_is_logged() {
    block_on(10, async |runtime| {
        logs::capture();
        let check = Check::default();
        let store = Store::on(runtime.disk(Path::new("store"))?).machine::<Forgetful>().check(&check);
        let store = StoreHandle::from(devts::join((), store).expect(1).runtime(runtime.clone()).await?);
        for (takings, lines) in [(1, 0), (3, 1)] {
            assert_eq!(store.apply(()).await?, takings);
            runtime.sleep(61 * SECOND).await;
            assert_eq!(logs::count("does not reproduce the running state"), lines);
            assert_eq!(check.verdict().is_ok(), lines == 0);
        }
        Result::Ok(())
    })
    .unwrap();
}

/// The node with the new binary is partitioned, first briefly and then for longer than failure detection
/// takes. If it treated the two old nodes as absent and submitted its new command, both would stop on it.
#[test]
fn new_command_is_not_submitted_while_old_nodes_are_unreachable() {
    try_with_world(7, async |world| {
        let machines = ["n1", "n2", "n3"].map(|name| world.machine(name));
        let [first, second, third] = &machines;
        let nodes = try_join3(
            start_on_host::<Stock>(first),
            start_on_host::<Stock>(second),
            start_on_host::<Later>(third),
        );
        let (one, two, new) = nodes.await?;
        for (cut, tea) in [(SECOND, 1), (6 * SECOND, 2)] {
            assert_eq!(new.apply(LaterOrder::Tea(1)).await?, 2 * tea - 1);
            world.apply(&Fault::isolate(MachineId(2), 3))?;
            let heal = async {
                world.sleep(cut).await;
                world.apply(&Fault::Heal)
            };
            let (refused, healed) = join(new.apply(LaterOrder::Rice(1)), heal).await;
            healed?;
            assert!(
                matches!(refused, Err(StoreError::NotYet { .. } | StoreError::NoMajority)),
                "{refused:?}"
            );
            world.sleep(10 * SECOND).await;
            assert_eq!(one.apply(Order::Tea(1)).await?, 2 * tea);
            assert_eq!(two.read(|stock| stock.tea).await?, 2 * tea);
        }
        Ok(())
    });
}

#[test]
fn node_that_does_not_respond_is_not_taken_for_an_old_binary() {
    with_hosts(7, async |world, hosts| {
        let (new, old) = join(start_all::<Later>(&hosts[..2]), start_all::<Stock>(&hosts[2..3])).await;
        let new = new?.remove(0);
        let old = old?.remove(0);
        assert_eq!(new.apply(LaterOrder::Tea(1)).await?, 1);
        let hang = old.node().call(|_, cx| Box::pin(cx.sleep(20 * SECOND)));
        let apply = async {
            world.sleep(SECOND).await;
            new.apply(LaterOrder::Tea(1)).await
        };
        assert_eq!(join(hang, apply).await.1, Err(StoreError::Unresponsive { node: old.node().id() }));
        Ok(())
    });
}

/// The fourth node's directory is still locked, so it is stuck in its `joined` hook.
#[test]
fn starting_node_does_not_delay_commands() {
    block_on(9, async |runtime| {
        let nodes =
            try_join3(start::<Stock>(&runtime, 1), start::<Stock>(&runtime, 2), start::<Stock>(&runtime, 3));
        let (one, ..) = nodes.await?;
        one.apply(Order::Tea(1)).await?;
        let disk = runtime.disk(Path::new("store-2"))?;
        let late = devts::join("127.0.0.1:4001", Store::on(disk).machine::<Stock>()).bind(4004).expect(3);
        let (late, sold) = join(late.runtime(runtime.clone()).into_future(), async {
            runtime.sleep(5 * SECOND).await;
            let begun = runtime.now();
            (one.apply(Order::Tea(1)).await, runtime.now() - begun)
        })
        .await;
        assert!(late.is_err() && sold.0 == Ok(2) && sold.1 < SECOND, "{late:?}, {sold:?}");
        Result::Ok(())
    })
    .unwrap();
}

/// Starts a node on its own simulated host.
async fn start_on_host<M: Machine>(machine: &sim::Machine) -> Result<StoreHandle<M>> {
    let runtime: Arc<dyn Runtime> = Arc::new(machine.clone());
    let store = Store::on(runtime.disk(Path::new("store"))?).machine::<M>();
    let node = devts::join("n1:4001,n2:4001,n3:4001", store).expect(3).bind(format!("{}:4001", machine.ip()));
    Ok(StoreHandle::from(node.runtime(runtime).await?))
}

/// Counts how often it is encoded.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Counted(#[serde(serialize_with = "count")] u64);

static ENCODED: AtomicUsize = AtomicUsize::new(0);

fn count<S: Serializer>(value: &u64, to: S) -> std::result::Result<S::Ok, S::Error> {
    ENCODED.fetch_add(1, Relaxed);
    to.serialize_u64(*value)
}

impl Machine for Counted {
    const NAME: &'static str = "counted";
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, more: u64, _at: &mut At) -> u64 {
        self.0 += more;
        self.0
    }
}

/// After a restart, the node applies many minutes' worth of commands in one turn. It must not encode the
/// state for each of those minutes.
#[test]
fn replay_after_a_restart_does_not_encode_the_state_repeatedly() {
    block_on(8, async |runtime| {
        let counted = single_node::<Counted>(&runtime, "store").await?;
        for _ in 0..50 {
            counted.apply(1).await?;
            runtime.sleep(60 * SECOND).await;
        }
        counted.node().stop().await?;
        assert!(ENCODED.swap(0, Relaxed) >= 50);
        let counted = single_node::<Counted>(&runtime, "store").await?;
        assert_eq!(counted.apply(1).await?, 51);
        assert!(ENCODED.load(Relaxed) < 20, "{ENCODED:?}");
        Result::Ok(())
    })
    .unwrap();
}

/// One turn applies a limited number of entries. The next turn must follow immediately, even without a
/// message from another node.
#[test]
#[ignore = "slow"]
fn restarted_node_applies_its_committed_log_without_peers() {
    block_on(11, async |runtime| {
        let nodes =
            try_join3(start::<Stock>(&runtime, 1), start::<Stock>(&runtime, 2), start::<Stock>(&runtime, 3));
        let (one, two, three) = nodes.await?;
        try_join_all((0..5000).map(|_| one.apply(Order::Tea(1)))).await?;
        one.apply(Order::Tea(0)).await?; // this append also persists the commit index of the others
        try_join3(one.node().stop(), two.node().stop(), three.node().stop()).await?;
        let disk = runtime.disk(Path::new("store-1"))?;
        let single_node =
            devts::join((), Store::on(disk).machine::<Stock>()).expect(1).runtime(runtime.clone());
        let single_node = StoreHandle::from(single_node.await?);
        runtime.sleep(SECOND / 10).await;
        assert_eq!(single_node.read_local(|stock| stock.tea).await?, 5000);
        Result::Ok(())
    })
    .unwrap();
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Pile(Vec<String>);

#[derive(Debug, Serialize, Deserialize)]
enum Change {
    Add(String),
    Clear,
}

impl Machine for Pile {
    const NAME: &'static str = "pile";
    const MAX_BYTES: usize = 8 << 20;
    type Command = Change;
    type Reply = usize;

    fn apply(&mut self, change: Change, _at: &mut At) -> usize {
        match change {
            Change::Add(text) => self.0.push(text),
            Change::Clear => self.0.clear(),
        }
        self.0.len()
    }

    fn makes_room(change: &Change) -> bool {
        matches!(change, Change::Clear)
    }
}

async fn single_node<M: Machine>(runtime: &Arc<dyn Runtime>, directory: &str) -> Result<StoreHandle<M>> {
    let store = Store::on(runtime.disk(Path::new(directory))?).machine::<M>();
    Ok(StoreHandle::from(devts::join((), store).expect(1).runtime(runtime.clone()).await?))
}

#[test]
fn full_state_accepts_only_commands_that_free_space() {
    block_on(3, async |runtime| {
        logs::capture();
        let pile = single_node::<Pile>(&runtime, "store").await?;
        let text = "x".repeat(1_000_000);
        let mut added = 0;
        let error = loop {
            match pile.apply(Change::Add(text.clone())).await {
                Ok(len) => added = len,
                Err(error) => break error,
            }
        };
        assert!(error == StoreError::Full && (9..12).contains(&added), "{error} after {added} MB");
        assert_eq!(logs::count("its `MAX_BYTES` of 8388608"), 1);
        pile.put("key", text.clone()).await?; // the map has a limit of its own
        assert_eq!(pile.apply(Change::Clear).await?, 0);
        assert_eq!(pile.apply(Change::Add(text)).await?, 1);
        let long = pile.apply(Change::Add("x".repeat(1 << 20))).await;
        assert!(matches!(long, Err(StoreError::Invalid { .. })), "{long:?}");
        Result::Ok(())
    })
    .unwrap();
}

#[test]
fn observe_leases_status_and_backup_work_with_a_state_machine() {
    block_on(4, async |runtime| {
        let stock = single_node::<Stock>(&runtime, "store").await?;
        let mut boxes = stock.observe(|stock| stock.tea / 10).await?;
        assert_eq!(boxes.next().await, Some(FeedItem::Item(0)));
        for tea in [5, 4, 3] {
            stock.apply(Order::Tea(tea)).await?;
        }
        assert_eq!(boxes.next().await, Some(FeedItem::Item(1)));
        assert_eq!(stock.read_local(|stock| stock.tea).await?, 12);
        let mut wrong = stock.observe(|stock| assert_eq!(stock.tea, 12)).await?;
        assert_eq!((wrong.next().await, stock.apply(Order::Tea(0)).await?), (Some(FeedItem::Item(())), 12));
        assert_eq!(stock.apply(Order::Tea(1)).await?, 13);
        assert_eq!(wrong.next().await, None);

        stock.lease("count").spawn(async |_lease| pending().await);
        stock.node().sleep(SECOND).await;
        let Some(Leases::Current(found)) = leases(stock.node()).await? else { panic!("expected a leader") };
        assert_eq!((found.len(), &*found[0].name), (1, "count"));
        assert_eq!(status(stock.node()).await.len(), 1);

        // A store that is restored from a backup has the same state.
        let backup = download(RemoteStore::new(stock.node(), stock.node().id())).await?;
        let disk = runtime.disk(Path::new("new"))?;
        let file = disk.open("backup")?;
        file.write_at(0, &backup)?;
        file.sync()?;
        let new = single_node::<Stock>(&runtime, "new").await?;
        assert_eq!(new.apply(Order::Tea(1)).await?, 14);
        Result::Ok(())
    })
    .unwrap();
}

#[test]
fn error_about_a_new_field_of_the_state_names_the_missing_default() {
    #[derive(Debug, Default, Serialize, Deserialize)]
    struct Expiring {
        tea: u64,
        ttl: u64,
    }

    impl Machine for Expiring {
        const NAME: &'static str = "stock";
        type Command = Order;
        type Reply = ();

        fn apply(&mut self, _: Order, _at: &mut At) {}
    }

    block_on(1, async |runtime| {
        let old = single_node::<Stock>(&runtime, "store").await?;
        old.apply(Order::Tea(1)).await?;
        old.node().stop().await?;
        let error = format!("{:?}", single_node::<Expiring>(&runtime, "store").await.unwrap_err());
        assert!(error.contains("missing field `ttl`") && error.contains("`#[serde(default)]`"), "{error}");
        Result::Ok(())
    })
    .unwrap();
}
