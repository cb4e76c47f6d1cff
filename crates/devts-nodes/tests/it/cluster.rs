//! Tests of `Kv` clusters, run both on tokio and smol over loopback and on two simulated hosts.

use devts::rt::Runtime;
use devts::settings::Profile;
use devts::sim::World;
use devts::{Config, NodeHandle, Result, Smol, Tokio};
use devts_fixtures::nodes::Quiet;
use devts_nodes::{
    Change, FeedItem, Kv, KvConfig, KvError, KvHandle, KvInfo, Limits, Notice, RemoteKv, WriteError,
};
use futures_util::StreamExt;
use futures_util::future::{Either, select as first};
use futures_util::stream::select;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

type ArcRuntime = Arc<dyn Runtime>;

/// A generous timeout, which only a failing test reaches.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The random seeds with which each test runs in the simulator.
const SEEDS: std::ops::Range<u64> = 0..5;

/// Runs each named `async fn(Runtimes) -> Result` as two tests: one on tokio and smol, and one in the
/// simulator.
macro_rules! on_every_runtime {
    ($($(#[$attr:meta])* $name:ident),+ $(,)?) => {
        mod on_tokio_and_smol {
            $(#[test] $(#[$attr])* fn $name() { super::on_tokio_and_smol(super::$name); })+
        }
        mod in_simulation {
            $(#[test] $(#[$attr])* fn $name() { super::in_simulation(super::$name); })+
        }
    };
}

on_every_runtime!(
    writes_reach_all_nodes_and_later_joiners,
    a_watcher_gets_the_current_entries_and_all_later_changes,
    diverged_maps_merge_and_report_lost_writes,
    delete_wins_over_an_older_put_that_arrives_later,
    full_map_rejects_writes_and_keeps_its_entries,
    #[ignore = "slow"]
    many_large_values_from_two_nodes_all_arrive,
    #[ignore = "slow"]
    remote_writes_wait_for_buffer_capacity,
    a_remote_watcher_gets_the_next_change,
    a_closure_reads_and_writes_atomically,
);

/// The two runtimes across which a test spreads its nodes.
#[derive(Clone)]
struct Runtimes {
    one: ArcRuntime,
    two: ArcRuntime,
}

fn on_tokio_and_smol<F: Future<Output = Result>>(test: impl FnOnce(Runtimes) -> F) {
    let run = async {
        let runtimes = Runtimes { one: Arc::new(Tokio::current()?), two: Arc::new(Smol::global()?) };
        within(&runtimes.one.clone(), test(runtimes)).await?
    };
    devts::block_on(run).unwrap_or_else(|error| panic!("{error:?}"));
}

fn in_simulation<F: Future<Output = Result>>(test: impl Fn(Runtimes) -> F) {
    for seed in SEEDS {
        let world = World::new(seed);
        let runtimes = Runtimes { one: Arc::new(world.machine("n1")), two: Arc::new(world.machine("n2")) };
        let ran = world.block_on(async { within(&runtimes.one, test(runtimes.clone())).await? });
        ran.unwrap().unwrap_or_else(|error| panic!("seed {seed}: {error:?}"));
    }
}

/// Starts a node on this runtime.
async fn kv(
    runtime: &ArcRuntime,
    seeds: impl devts::settings::ToSeeds,
    config: KvConfig,
) -> Result<KvHandle> {
    let builder = devts::join(seeds, Kv::new(config)).profile(Profile::Local).runtime(runtime.clone());
    Ok(builder.await?.into())
}

/// Returns an address at which a node of this runtime can listen later, and which no other test can take.
async fn free_address(runtime: &ArcRuntime) -> Result<SocketAddr> {
    if runtime.name() == "sim" {
        return Ok(runtime.transport().listen(([127, 0, 0, 1], 0).into()).await?.address());
    }
    Ok(([127, 0, 0, 1], devts_harness::free_port()?).into())
}

/// Waits until this node holds the value.
async fn wait_for_value(runtime: &ArcRuntime, kv: &KvHandle, key: &str, value: Option<&str>) -> Result {
    let wanted = value.map(str::as_bytes);
    let (now, mut changes) = kv.watch(key).await?;
    let mut held = now.into_iter().find(|(other, _)| other == key).map(|(_, value)| value);
    while held.as_deref() != wanted {
        match within(runtime, changes.next()).await? {
            Some(FeedItem::Item(change)) if change.key == key => held = change.value,
            Some(_) => held = kv.get(key).await?,
            None => return Err(devts::Error::msg("the node stopped")),
        }
    }
    Ok(())
}

async fn within<T>(runtime: &ArcRuntime, future: impl Future<Output = T>) -> Result<T> {
    match first(pin!(future), runtime.sleep(TIMEOUT)).await {
        Either::Left((output, _)) => Ok(output),
        Either::Right(_) => Err(devts::Error::msg("timed out")),
    }
}

/// Waits until all other members report the same digest of their entries as this node.
async fn wait_for_equal_digests(runtime: &ArcRuntime, kv: &KvHandle, members: usize) -> Result {
    // Events and member infos arrive in any order, so both are read again each time.
    loop {
        let digest = kv.node().with(|kv, _| kv.store().digest()).await?;
        let view = kv.node().view();
        let same = |member: &devts::Member| {
            member.id == kv.node().id() || member.info::<KvInfo>().is_ok_and(|info| info.digest == digest)
        };
        if view.len() == members && view.iter().all(same) {
            return Ok(());
        }
        runtime.sleep(Duration::from_millis(5)).await;
    }
}

async fn writes_reach_all_nodes_and_later_joiners(runtimes: Runtimes) -> Result {
    let one = kv(&runtimes.one, (), KvConfig::default()).await?;
    let two = kv(&runtimes.two, one.node().address(), KvConfig::default()).await?;
    one.put("a", "1").await?;
    wait_for_value(&runtimes.one, &two, "a", Some("1")).await?;
    two.put("a", "2").await?;
    two.put_all([("b/1", "x"), ("b/2", "y")]).await?;
    wait_for_value(&runtimes.one, &one, "a", Some("2")).await?;
    wait_for_value(&runtimes.one, &one, "b/2", Some("y")).await?;
    assert!(one.delete("b/1").await?);
    assert!(!one.delete("b/1").await?, "the key is deleted already");

    let three = kv(&runtimes.one, two.node().address(), KvConfig::default()).await?;
    let keys = |all: Vec<(String, _)>| all.into_iter().map(|(key, _)| key).collect::<Vec<_>>();
    wait_for_value(&runtimes.one, &two, "b/1", None).await?;
    assert_eq!(keys(three.scan("").await?).first().map(String::as_str), Some("a"));
    wait_for_value(&runtimes.one, &three, "b/1", None).await?;
    wait_for_value(&runtimes.one, &three, "b/2", Some("y")).await?;
    for kv in [&one, &two, &three] {
        wait_for_equal_digests(&runtimes.one, kv, 3).await?;
    }
    for kv in [one, two, three] {
        kv.node().stop().await?;
    }
    Ok(())
}

async fn a_watcher_gets_the_current_entries_and_all_later_changes(runtimes: Runtimes) -> Result {
    let kv = kv(&runtimes.two, (), KvConfig::default()).await?;
    kv.put("in/1", "x").await?;
    let (now, mut changes) = kv.watch("in/").await?;
    assert_eq!(now.len(), 1);
    kv.put("out", "y").await?;
    kv.put("in/2", "z").await?;
    kv.delete("in/1").await?;
    let second = Change { key: "in/2".into(), value: Some("z".into()) };
    assert_eq!(within(&runtimes.one, changes.next()).await?, Some(FeedItem::Item(second)));
    let third = Change { key: "in/1".into(), value: None };
    assert_eq!(within(&runtimes.one, changes.next()).await?, Some(FeedItem::Item(third)));
    kv.node().stop().await?;
    assert_eq!(within(&runtimes.one, changes.next()).await?, None);
    assert!(matches!(kv.put("in/3", "late").await, Err(KvError::Turn(_))));
    Ok(())
}

/// Two separate clusters write the same key. After they merge, both have the same value, and the lost write
/// is reported.
async fn diverged_maps_merge_and_report_lost_writes(runtimes: Runtimes) -> Result {
    let free = free_address(&runtimes.two).await?;
    // Slow down redialing, so that both nodes write before they connect.
    let mut config = Config::local();
    config.engine.redial = (Duration::from_secs(2), Duration::from_secs(2));
    let mut first = Kv::default();
    let mut second = Kv::default();
    let mut at_one = first.notices();
    let mut at_two = second.notices();
    let one: KvHandle = devts::join(free, first).config(config).runtime(runtimes.one.clone()).await?.into();
    one.put("both", "one").await?;
    one.put("only one", "1").await?;
    let two: KvHandle = devts::join((), second).bind(free).runtime(runtimes.two.clone()).await?.into();
    two.put("both", "two").await?;
    two.put("only two", "2").await?;
    // The first node that merges the other's state sees both writes, and reports the lost one.
    let mut notices = select(&mut at_one, &mut at_two);
    let Some(FeedItem::Item(Notice::Overwrote(lost))) = within(&runtimes.one, notices.next()).await? else {
        panic!("the overwritten write is not reported");
    };
    assert_eq!(lost.key, "both");
    // The later write wins. Within the same millisecond, the node id breaks the tie.
    let values = [lost.winner.value, lost.loser.value].map(Option::unwrap);
    assert!(values == ["one", "two"] || values == ["two", "one"], "{values:?}");
    for kv in [&one, &two] {
        wait_for_value(&runtimes.one, kv, "only one", Some("1")).await?;
        wait_for_value(&runtimes.one, kv, "only two", Some("2")).await?;
        wait_for_value(&runtimes.one, kv, "both", std::str::from_utf8(&values[0]).ok()).await?;
        wait_for_equal_digests(&runtimes.one, kv, 2).await?;
    }
    one.node().stop().await?;
    Ok(two.node().stop().await?)
}

/// One cluster writes a key, a separate cluster deletes it later, and then the two merge.
async fn delete_wins_over_an_older_put_that_arrives_later(runtimes: Runtimes) -> Result {
    let free = free_address(&runtimes.two).await?;
    let mut config = Config::local();
    config.engine.redial = (Duration::from_secs(2), Duration::from_secs(2));
    let one: KvHandle =
        devts::join(free, Kv::default()).config(config).runtime(runtimes.one.clone()).await?.into();
    one.put("session", "open").await?;
    one.node().sleep(Duration::from_millis(2)).await;
    let two: KvHandle = devts::join((), Kv::default()).bind(free).runtime(runtimes.two.clone()).await?.into();
    assert!(!two.delete("session").await?);
    for kv in [&one, &two] {
        wait_for_value(&runtimes.one, kv, "session", None).await?;
        wait_for_equal_digests(&runtimes.one, kv, 2).await?;
    }
    one.node().stop().await?;
    Ok(two.node().stop().await?)
}

async fn full_map_rejects_writes_and_keeps_its_entries(runtimes: Runtimes) -> Result {
    let limits = Limits { entries: 2, bytes: 100 };
    let kv = kv(&runtimes.one, (), KvConfig { limits, ..KvConfig::default() }).await?;
    kv.put_all([("a", "1"), ("b", "2")]).await?;
    let refused = kv.put("c", "3").await;
    assert!(matches!(refused, Err(KvError::Write(WriteError::Full { .. }))), "{refused:?}");
    let long = vec![0; (1 << 20) + 1];
    assert!(matches!(kv.put("a", long).await, Err(KvError::Write(WriteError::ValueTooLong { .. }))));
    assert_eq!(kv.scan("").await?.len(), 2);
    kv.delete("a").await?;
    kv.put("a", "4").await?;
    Ok(kv.node().stop().await?)
}

/// The values exceed the outgoing buffer, so the writers must get backpressure instead of `Full`.
async fn many_large_values_from_two_nodes_all_arrive(runtimes: Runtimes) -> Result {
    let one = kv(&runtimes.one, (), KvConfig::default()).await?;
    let two = kv(&runtimes.two, one.node().address(), KvConfig::default()).await?;
    let writer = |kv: KvHandle, name: &'static str| async move {
        for number in 0..24_u8 {
            kv.put(format!("{name}/{number:02}"), vec![number; 1 << 20]).await?;
        }
        Ok::<(), KvError>(())
    };
    let writers = futures_util::future::join(writer(one.clone(), "one"), writer(two.clone(), "two"));
    let (first, second) = within(&runtimes.one, writers).await?;
    first.and(second)?;
    for kv in [&one, &two] {
        // Wait for all keys first. A published digest can be stale, and so match that of an incomplete map.
        while kv.scan("").await?.len() < 48 {
            runtimes.one.sleep(Duration::from_millis(5)).await;
        }
        wait_for_equal_digests(&runtimes.one, kv, 2).await?;
    }
    one.node().stop().await?;
    Ok(two.node().stop().await?)
}

/// A guest writes more than fits into the outgoing buffer of the node that it uses.
async fn remote_writes_wait_for_buffer_capacity(runtimes: Runtimes) -> Result {
    let one = kv(&runtimes.one, (), KvConfig::default()).await?;
    let two = kv(&runtimes.two, one.node().address(), KvConfig::default()).await?;
    let guest =
        devts::join(one.node().address(), Quiet).profile(Profile::Local).runtime(runtimes.two.clone());
    let guest = guest.guest().await?;
    let remote = RemoteKv::new(&guest, one.node().id());
    let writes = (0..24_u8).map(|number| remote.put(format!("{number:02}"), vec![number; 1 << 20]));
    within(&runtimes.one, futures_util::future::try_join_all(writes)).await??;
    assert!(remote.delete("00").await? && !remote.delete("00").await?);
    wait_for_value(&runtimes.one, &two, "00", None).await?;
    assert_eq!(one.scan("").await?.len(), 23);
    for node in [one.node(), two.node()] {
        node.stop().await?;
    }
    Ok(guest.stop().await?)
}

async fn a_remote_watcher_gets_the_next_change(runtimes: Runtimes) -> Result {
    let kv = kv(&runtimes.one, (), KvConfig::default()).await?;
    let guest = devts::join(kv.node().address(), Quiet).runtime(runtimes.two.clone()).guest().await?;
    let mut changes = RemoteKv::new(&guest, kv.node().id()).watch("flag").await?;
    kv.put("flag", "on").await?;
    let change = Change { key: "flag".into(), value: Some("on".into()) };
    assert_eq!(within(&runtimes.one, changes.next()).await??, Some(FeedItem::Item(change)));
    guest.stop().await?;
    Ok(kv.node().stop().await?)
}

async fn a_closure_reads_and_writes_atomically(runtimes: Runtimes) -> Result {
    let node: NodeHandle<Kv> = devts::join((), Kv::default()).runtime(runtimes.one).await?;
    let increment = |kv: &mut Kv, cx: &mut devts::Context<Kv>| {
        let count = kv.store().get("count").map_or(0, |count| count[0]);
        kv.put("count", vec![count + 1], cx)
    };
    let all = (0..20).map(|_| node.with(increment));
    for done in futures_util::future::join_all(all).await {
        done??;
    }
    assert_eq!(KvHandle::from(node.clone()).get("count").await?.as_deref(), Some(&[20][..]));
    Ok(node.stop().await?)
}
