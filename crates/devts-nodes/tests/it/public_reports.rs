//! Bugs that were reported against similar systems, tried against parts, requests by kind, confirmed events,
//! statuses, names and timers, in simulated clusters. Each test links to its report.

use devts::FeedItem::{Item, Lagged};
use devts::parts::{Broadcast, EntryGuard, Owned, Subscription};
use devts::sim::{Fault, MachineId, Place, SimCluster, World};
use devts::{Builder, Context, Event, Node, NodeHandle, Result};
use devts_fixtures::store::hosts::{start_all, stop_all, with_hosts};
use devts_fixtures::{MILLISECOND, MINUTE, SECOND, drain, finish_within, try_with_world};
use devts_nodes::store::{At, Machine, StoreHandle};
use futures_util::future::try_join;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::time::Duration;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("board.identify", reply = u64)]
struct Identify;

#[derive(Serialize, Deserialize, Event)]
#[event("board.marked")]
struct Marked;

#[derive(Default)]
struct Board {
    cursors: Owned<u32>,
    chat: Broadcast<u32>,
    marks: u32,
}

#[devts::node("board", parts(cursors = "board.cursors", chat = "board.chat"))]
impl Node for Board {
    #[on]
    fn identify(&mut self, _: Identify, cx: &mut Context<Self>) -> u64 {
        cx.id().get()
    }

    #[on]
    fn marked(&mut self, _: Marked) {
        self.marks += 1;
    }

    #[snapshot]
    fn snapshot(&self) -> u32 {
        self.marks
    }

    #[restore]
    fn restore(&mut self, marks: u32) {
        self.marks = marks;
    }
}

struct Boards(SimCluster<Board>);

fn with_boards(nodes: usize, test: impl AsyncFn(&Boards) -> Result) {
    with_boards_joining(nodes, |place| devts::join(place.seeds(), Board::default()), test);
}

fn with_boards_joining(
    nodes: usize,
    join: fn(&Place) -> Builder<Board>,
    test: impl AsyncFn(&Boards) -> Result,
) {
    for seed in 1..=3 {
        try_with_world(seed, async |world| {
            let boards = Boards(SimCluster::new(world, nodes, join));
            let run = async {
                boards.0.form(MINUTE).await.unwrap();
                world.sleep(SECOND).await;
                test(&boards).await
            };
            finish_within(world, 10 * MINUTE, run).await
        });
    }
}

impl Boards {
    fn node(&self, node: usize) -> NodeHandle<Board> {
        self.0.node(node).expect("the node is running")
    }

    async fn sleep(&self, time: Duration) {
        self.0.world().sleep(time).await;
    }

    /// Starts a node, and waits until it has joined.
    async fn start(&self, node: usize) -> Result {
        self.sleep(100 * MILLISECOND).await;
        self.0.start(node)?;
        while self.0.node(node).is_none() {
            self.sleep(MILLISECOND).await;
        }
        Ok(())
    }

    /// Clears all faults, and waits until the views agree and a heartbeat has passed.
    async fn heal(&self) {
        self.0.heal();
        self.0.settled(2 * MINUTE).await.unwrap();
        self.sleep(2 * SECOND).await;
    }

    async fn insert(&self, node: usize, value: u32) -> Result<EntryGuard<u32>> {
        Ok(self.node(node).with(move |board, _| board.cursors.insert("room", "ada", &value)).await??)
    }

    /// Returns the values that a node lists, in ascending order.
    async fn cursors(&self, node: usize) -> Result<Vec<u32>> {
        let roster = self.node(node).with(|board, _| board.cursors.list("room")).await??;
        let mut values: Vec<u32> = roster.into_values().flatten().map(|entry| entry.value.unwrap()).collect();
        values.sort_unstable();
        Ok(values)
    }

    async fn subscribe(&self, node: usize) -> Result<Subscription<u32>> {
        Ok(self.node(node).with(|board, _| board.chat.subscribe("room")).await??)
    }

    async fn publish(&self, node: usize, message: u32) -> Result {
        Ok(self.node(node).with(move |board, _| board.chat.publish("room", &message)).await??)
    }

    /// Returns the status of `of` as `node` sees it.
    fn status(&self, node: usize, of: usize) -> Option<u32> {
        self.node(node).view().member(self.node(of).id()).expect("it is a member").status().unwrap()
    }

    /// Repeats `work` while all nodes but the first are stopped and started in turn.
    async fn during_rolling_restart(&self, work: impl AsyncFn() -> Result) -> Result {
        let is_done = Cell::new(false);
        let restart = async {
            for node in 1..self.0.len() {
                self.sleep(200 * MILLISECOND).await;
                self.node(node).stop().await?;
                self.start(node).await?;
            }
            self.sleep(200 * MILLISECOND).await;
            is_done.set(true);
            Result::<()>::Ok(())
        };
        let repeat = async {
            while !is_done.get() {
                work().await?;
                self.sleep(MILLISECOND / 10).await;
            }
            Result::<()>::Ok(())
        };
        try_join(restart, repeat).await.map(drop)
    }
}

/// <https://github.com/phoenixframework/phoenix_pubsub_redis/issues/26>
#[test]
fn rolling_restart_after_crashes_leaves_no_zombie_entries() {
    with_boards(3, async |boards| {
        let mut guards = Vec::new();
        for node in 0..3 {
            guards.push(boards.insert(node, 0).await?);
        }
        for node in 0..3 {
            guards[node].update(&99).await?;
            boards.0.apply(&Fault::kill(MachineId(node)))?;
            boards.start(node).await?;
            guards.push(boards.insert(node, node as u32 + 1).await?);
        }
        boards.sleep(15 * SECOND).await;
        for node in 0..3 {
            assert_eq!(boards.cursors(node).await?, [1, 2, 3]);
        }
        Ok(())
    });
}

/// <https://github.com/yjs/y-websocket/issues/122>
#[test]
fn unchanged_entries_and_statuses_return_after_a_reconnection() {
    let alone = MachineId(2);
    let others = [MachineId(0), MachineId(1)];
    for cut in [Fault::partition(alone, others), Fault::one_way(alone, others), Fault::one_way(others, alone)]
    {
        with_boards(3, async |boards| {
            let _guards = [boards.insert(0, 1).await?, boards.insert(2, 2).await?];
            boards.node(2).set_status(&7_u32)?;
            boards.sleep(SECOND).await;
            boards.0.apply(&cut)?;
            boards.sleep(20 * SECOND).await;
            boards.heal().await;
            for node in 0..3 {
                assert_eq!(boards.cursors(node).await?, [1, 2], "{cut}");
                assert_eq!(boards.status(node, 2), Some(7), "{cut}");
            }
            Ok(())
        });
    }
}

/// <https://github.com/asynkron/protoactor-dotnet/issues/2021>
#[test]
fn subscriber_that_is_briefly_unreachable_misses_nothing_silently() {
    for seconds in [1, 3, 5, 8] {
        with_boards(3, async |boards| {
            let mut lines = boards.subscribe(2).await?;
            let last = 10 * seconds + 20;
            for number in 1..=last {
                if number == 10 {
                    boards.0.apply(&Fault::isolate(MachineId(2), 3))?;
                } else if number == last - 10 {
                    boards.0.apply(&Fault::Reset { from: MachineId(0).into(), to: MachineId(2).into() })?;
                    boards.0.heal();
                }
                boards.publish(0, number).await?;
                boards.sleep(100 * MILLISECOND).await;
            }
            boards.heal().await;
            let items = drain(&mut lines);
            let mut previous = 0;
            let mut is_warned = false;
            for item in items.iter().chain([&Item(last + 1)]) {
                match *item {
                    Item(number) => {
                        assert!(number == previous + 1 || (is_warned && number > previous), "{items:?}");
                        (previous, is_warned) = (number, false);
                    }
                    Lagged(_) => is_warned = true,
                }
            }
            Ok(())
        });
    }
}

/// <https://github.com/akka/akka-core/issues/30120>
#[test]
fn idempotent_requests_to_owners_succeed_quickly_during_a_rolling_restart() {
    with_boards(4, async |boards| {
        let caller = boards.node(0);
        let key = Cell::new(0_u32);
        let request = async || {
            let key = key.replace(key.get() + 1).to_string();
            caller.request_owner("board", key, Identify).idempotent().timeout(SECOND).await?;
            Ok(())
        };
        boards.during_rolling_restart(request).await
    });
}

/// <https://github.com/socketio/socket.io-redis-streams-adapter/issues/6>
#[test]
fn request_to_all_does_not_wait_for_short_lived_publishers() {
    with_boards(3, async |boards| {
        let mut lines = boards.subscribe(0).await?;
        let machine = boards.0.world().machine("function");
        let guest = devts::join(boards.node(0).address(), Board::default()).guest();
        let guest = guest.runtime(machine).bind(4000).await?;
        guest.with(|board, _| board.chat.publish("room", &1)).await??;
        guest.stop().await?;
        boards.publish(2, 2).await?;
        boards.node(2).stop().await?;

        let started = boards.0.world().now();
        let replies = boards.node(0).request_all("board", Identify).await?;
        assert!(boards.0.world().now() - started < SECOND);
        assert_eq!(replies.iter().filter(|(_, reply)| reply.is_ok()).count(), 2);
        boards.sleep(2 * SECOND).await;
        assert_eq!(drain(&mut lines), [Item(1), Item(2)]);
        Ok(())
    });
}

/// <https://github.com/akka/akka-core/pull/30328>
#[test]
fn confirmation_does_not_wait_for_exiting_members() {
    with_boards(4, async |boards| {
        let emitter = boards.node(0);
        let emit = async || Ok(emitter.emit(Marked).include_self().everywhere().timeout(SECOND).await?);
        boards.during_rolling_restart(emit).await
    });
}

/// <https://github.com/mrhooray/swim-js/issues/14>
#[test]
fn restarted_member_does_not_inherit_its_earlier_status() {
    let join = |place: &Place| devts::join(place.seeds(), Board::default()).data("board");
    with_boards_joining(3, join, async |boards| {
        boards.node(0).set_status(&100_u32)?;
        for status in 0..5_u32 {
            boards.node(2).set_status(&status)?;
            boards.sleep(200 * MILLISECOND).await;
        }
        boards.0.apply(&Fault::kill(MachineId(2)))?;
        boards.start(2).await?;
        boards.sleep(SECOND).await;
        assert_eq!([0, 1, 2].map(|node| boards.status(node, 2)), [None; 3]);
        assert_eq!(boards.status(2, 0), Some(100));
        boards.node(2).set_status(&9_u32)?;
        boards.sleep(SECOND).await;
        assert_eq!([0, 1, 2].map(|node| boards.status(node, 2)), [Some(9); 3]);
        Ok(())
    });
}

/// <https://github.com/socketio/socket.io-redis-adapter/pull/2>
#[test]
fn nothing_leaks_between_names() {
    let join = |place: &Place| {
        let builder = devts::join(place.seeds(), Board::default());
        match place.node() {
            0 | 1 => builder.name("a"),
            2 => builder.name("ab"),
            _ => builder,
        }
    };
    with_boards_joining(4, join, async |boards| {
        let mut lines = Vec::new();
        for node in 0..4 {
            lines.push(boards.subscribe(node).await?);
        }
        let _guard = boards.insert(0, 1).await?;
        boards.publish(0, 1).await?;
        boards.node(0).emit(Marked).include_self().everywhere().await?;
        boards.sleep(2 * SECOND).await;
        for (node, expected) in [1, 1, 0, 0].into_iter().enumerate() {
            assert_eq!(boards.cursors(node).await?.len(), expected);
            assert_eq!(drain(&mut lines[node]).len(), expected);
            assert_eq!(boards.node(node).with(|board, _| board.marks).await? as usize, expected);
        }
        assert_eq!(boards.node(3).request_all("board#a", Identify).await?.len(), 2);
        assert_eq!(boards.node(0).request_all("board", Identify).await?.len(), 1);
        Ok(())
    });
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Reminders {
    fired: u64,
}

#[derive(Debug, Serialize, Deserialize)]
enum Order {
    Set(String, Duration),
    Fire,
    /// Fires, and repeats itself at this interval.
    Repeat(Duration),
    /// Only lengthens the Raft log.
    Noise(String),
}

impl Machine for Reminders {
    const NAME: &'static str = "reminders";
    type Command = Order;
    type Reply = ();

    fn apply(&mut self, order: Order, at: &mut At) {
        let mut timers = at.timers::<Self>();
        match order {
            Order::Set(key, delay) => timers.set_after(&key, delay, &Order::Fire).unwrap(),
            Order::Fire => self.fired += 1,
            Order::Repeat(interval) => {
                self.fired += 1;
                timers.set_after("repeat", interval, &Order::Repeat(interval)).unwrap();
            }
            Order::Noise(_) => {}
        }
    }
}

async fn fired(store: &StoreHandle<Reminders>) -> Result<u64> {
    Ok(store.read(|reminders| reminders.fired).await?)
}

fn jump_clocks(world: &World, by_ms: i64) -> Result {
    Ok((0..3).try_for_each(|node| world.apply(&Fault::WallJump { node: MachineId(node), by_ms }))?)
}

/// <https://github.com/dotnet/orleans/issues/471>
#[test]
fn store_restarts_with_timers_in_the_far_future() {
    with_hosts(1, async |world, hosts| {
        let stores = start_all::<Reminders>(&hosts[..3]).await?;
        stores[0].apply(Order::Set("months".into(), 180 * 24 * 60 * MINUTE)).await?;
        stores[0].apply(Order::Set("never".into(), Duration::MAX)).await?;
        for _ in 0..8 {
            stores[0].apply(Order::Noise("x".repeat(900_000))).await?;
        }
        world.sleep(SECOND).await;
        stop_all(&stores).await?;
        let stores = start_all::<Reminders>(&hosts[..3]).await?;
        world.sleep(5 * SECOND).await;
        assert_eq!(fired(&stores[0]).await?, 0);
        jump_clocks(world, 181 * 24 * 3600 * 1000)?;
        world.sleep(10 * SECOND).await;
        assert_eq!(fired(&stores[0]).await?, 1);
        Ok(())
    });
}

/// <https://github.com/quartznet/quartznet/issues/624>
fn repeating_timer_survives_a_corrected_jump(by_ms: i64) {
    with_hosts(2, async |world, hosts| {
        let stores = start_all::<Reminders>(&hosts[..3]).await?;
        fired(&stores[0]).await?; // waits for the first election
        stores[0].apply(Order::Repeat(SECOND)).await?;
        jump_clocks(world, by_ms)?;
        world.sleep(5 * SECOND).await;
        jump_clocks(world, -by_ms)?;
        let before = fired(&stores[0]).await?;
        world.sleep(8 * SECOND).await;
        let count = fired(&stores[0]).await? - before;
        assert!(count >= 5, "a timer of one second fired {count} times in eight seconds");
        Ok(())
    });
}

#[test]
fn repeating_timer_survives_a_corrected_jump_of_a_month() {
    repeating_timer_survives_a_corrected_jump(30 * 24 * 3600 * 1000);
}

#[test]
fn repeating_timer_survives_a_corrected_jump_of_nine_seconds() {
    repeating_timer_survives_a_corrected_jump(9000);
}

/// The same report, for the whole time in which the leader advances the time itself.
#[test]
fn repeating_timer_keeps_firing_while_the_clocks_catch_up() {
    with_hosts(3, async |world, hosts| {
        let stores = start_all::<Reminders>(&hosts[..3]).await?;
        fired(&stores[0]).await?;
        stores[0].apply(Order::Repeat(SECOND)).await?;
        jump_clocks(world, 12_000)?;
        world.sleep(5 * SECOND).await;
        jump_clocks(world, -12_000)?;
        for period in 0..60 {
            let before = fired(&stores[0]).await?;
            world.sleep(4 * SECOND).await;
            assert!(fired(&stores[0]).await? > before, "frozen {} s after the correction", 4 * period);
        }
        Ok(())
    });
}
