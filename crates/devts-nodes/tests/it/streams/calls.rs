//! Tests each call of `Streams`, and the bounds of the history.

use super::instances::{Instances, next_entry, take};
use devts::sim::Shared;
use devts::{Process, Result, Smol};
use devts_fixtures::{SECOND, logs};
use devts_nodes::store::{RemoteStore, StoreError};
use devts_nodes::streams::{Cursor, RemoteStreams, Retention, StreamError, StreamItem, Streams};
use futures_util::StreamExt;
use futures_util::future::{join, try_join_all};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

#[test]
fn all_subscribers_see_concurrent_appends_in_one_order() {
    for count in [1, 3, 5] {
        check_order(count);
    }
}

#[test]
#[ignore = "slow"]
fn twenty_instances_agree_on_the_order() {
    check_order(20);
}

fn check_order(count: usize) {
    Instances::run(count, Retention::default(), async |instances| {
        let mut all = Vec::new();
        for instance in 0..count {
            all.push(instances.streams(instance).await);
        }
        let subscriptions: Vec<_> = all.iter().map(|streams| streams.subscribe("room", None)).collect();
        let append = async |number: u64| {
            let streams = &all[number as usize % count];
            streams.append("other", 99_u64).await?;
            Ok::<_, StreamError>((streams.append("room", number).await?.to_string(), Some(number)))
        };
        let mut acknowledged = try_join_all((0..40).map(append)).await?;
        acknowledged.sort();
        let order: Vec<_> = acknowledged.into_iter().map(|(_, number)| number).collect();
        for mut subscription in subscriptions {
            assert_eq!(take::<40>(&mut subscription).await[..], order);
        }
        Ok(())
    });
}

#[test]
fn subscription_without_a_cursor_starts_at_the_present_also_after_a_restart() {
    Instances::run(1, Retention::default(), async |instances| {
        let streams = instances.streams(0).await;
        streams.append("room", 1_u64).await?;
        let mut subscription = streams.subscribe("room", None);
        streams.append("room", 2_u64).await?;
        assert_eq!(take(&mut subscription).await, [Some(2)]);

        instances.kill(0)?;
        instances.start(0..1).await?;
        let streams = instances.streams(0).await;
        let mut subscription = streams.subscribe("room", None);
        streams.append("room", 3_u64).await?;
        assert_eq!(take(&mut subscription).await, [Some(3)]);
        assert_eq!(take(&mut streams.subscribe("room", Cursor::OLDEST)).await, [Some(1), Some(2), Some(3)]);
        Ok(())
    });
}

#[test]
fn other_tasks_run_while_a_large_audience_receives_a_message() {
    Instances::run(1, Retention::default(), async |instances| {
        let streams = instances.streams(0).await;
        let node = streams.store().node();
        let woken = Arc::new(Wakes::default());
        let waker = Waker::from(woken.clone());
        let mut audience: Vec<_> = (0..1000).map(|_| streams.subscribe::<u64>("room", None)).collect();
        for subscription in &mut audience {
            subscription.next().await;
            assert!(subscription.poll_next_unpin(&mut Context::from_waker(Waker::noop())).is_pending());
        }
        instances.sleep(SECOND / 10).await;
        for subscription in &mut audience {
            assert!(subscription.poll_next_unpin(&mut Context::from_waker(&waker)).is_pending());
        }
        // The first subscriber's wake-up also wakes this task, which then sees how many were woken with it.
        let first_batch = poll_fn(|cx| {
            woken.task.set(Some(cx.waker().clone()));
            Some(woken.count.get()).filter(|count| *count > 0).map_or(Poll::Pending, Poll::Ready)
        });
        let (first_batch, appended) = join(first_batch, streams.append("room", 1_u64)).await;
        appended?;
        assert!(first_batch < 500, "{first_batch} subscribers were woken at once");
        node.sleep(SECOND / 10).await;
        assert_eq!(woken.count.get(), 1000);
        Ok(())
    });
}

#[derive(Default)]
struct Wakes {
    count: Shared<usize>,
    task: Shared<Option<Waker>>,
}

impl Wake for Wakes {
    fn wake(self: Arc<Wakes>) {
        self.count.with(|count| *count += 1);
        self.task.get().into_iter().for_each(Waker::wake);
    }
}

#[test]
fn retry_with_a_key_appends_nothing_on_any_instance() {
    Instances::run(3, Retention::default(), async |instances| {
        let (first, second) = (instances.streams(0).await, instances.streams(1).await);
        let cursor = first.append_once("room", "key", 1_u64).await?;
        assert_eq!(second.append_once("room", "key", 2_u64).await?, cursor);
        second.append("room", 3_u64).await?;
        assert_eq!(take(&mut first.subscribe("room", Cursor::OLDEST)).await, [Some(1), Some(3)]);
        Ok(())
    });
}

#[test]
fn messages_expire_in_an_idle_store() {
    Instances::run(3, Retention::default(), async |instances| {
        let streams = instances.streams(0).await;
        for round in 0..2 {
            let before = streams.cursor().await?;
            streams.append("room", 1_u64).await?;
            instances.sleep(10 * SECOND).await;
            let last = streams.append("room", 2_u64).await?;
            instances.sleep(285 * SECOND).await;
            assert_eq!(streams.list(None).await?[0].messages, 2, "round {round}");
            instances.sleep(20 * SECOND).await;
            assert_eq!(streams.list(None).await?, []);

            let [mut late, mut current] = [before, last].map(|cursor| streams.subscribe("room", cursor));
            assert_eq!(take(&mut late).await, [None]);
            streams.append("room", 3_u64).await?;
            assert_eq!([take(&mut late).await, take(&mut current).await], [[Some(3)]; 2]);
            instances.sleep(310 * SECOND).await;
        }
        Ok(())
    });
}

#[test]
fn full_history_evicts_the_oldest_messages_and_is_announced() {
    Instances::run(1, Retention { total_bytes: 2000, ..Retention::default() }, async |instances| {
        let streams = instances.streams(0).await;
        let mut stalled = streams.subscribe("room/0", None);
        for number in 0..100_u64 {
            streams.append(format!("room/{number}"), number).await?;
        }
        instances.sleep(2 * SECOND).await;
        assert_eq!(take(&mut stalled).await, [None]);
        assert_eq!(streams.list(None).await?.len(), 14);
        let stats = streams.store().node().stats().await?;
        let gauge = |name| stats.gauges.iter().find(|gauge| gauge.name == name).unwrap().value;
        assert_eq!([gauge("devts_stream_evicted_early"), gauge("devts_stream_subscribers")], [86, 1]);
        assert!(logs::contain("Raise `Retention::total_bytes`"));

        let page = include_str!("../../../../../docs/reference/metrics.md");
        let mut listed: Vec<&str> = page.lines().filter(|row| row.starts_with("| `devts_stream")).collect();
        let gauges = stats.gauges.iter().map(|gauge| (gauge.name, gauge.text));
        let counters = stats.custom_counters.iter().map(|counter| (counter.name, counter.text));
        let of_streams = gauges.chain(counters).filter(|(name, _)| name.starts_with("devts_stream"));
        let mut rows: Vec<String> = of_streams.map(|(name, text)| format!("| `{name}` | {text} |")).collect();
        listed.sort_unstable();
        rows.sort_unstable();
        assert_eq!(rows, listed, "docs/reference/metrics.md");
        Ok(())
    });
}

#[test]
fn clearing_a_stream_affects_only_subscribers_that_are_behind() {
    Instances::run(3, Retention::default(), async |instances| {
        let streams = instances.streams(0).await;
        let [mut current, mut behind] = [(); 2].map(|()| streams.subscribe("room", None));
        streams.append("room", 1_u64).await?;
        assert_eq!(take(&mut current).await, [Some(1)]);
        for retry in 1..3 {
            instances.streams(retry).await.clear("room").await?;
        }
        instances.sleep(SECOND).await;
        assert_eq!((streams.list(None).await?, take(&mut behind).await), (vec![], [None]));
        streams.append("room", 2_u64).await?;
        let mut replay = streams.subscribe("room", Cursor::OLDEST);
        assert_eq!(take(&mut replay).await, [None]);
        for subscription in [&mut current, &mut behind, &mut replay] {
            assert_eq!(take(subscription).await, [Some(2)]);
        }
        Ok(())
    });
}

#[test]
fn message_of_another_type_is_reported_and_the_next_one_arrives() {
    Instances::run(1, Retention::default(), async |instances| {
        let streams = instances.streams(0).await;
        streams.append("room", String::from("text")).await?;
        streams.append("room", 2_u64).await?;
        assert_eq!(take(&mut streams.subscribe("room", Cursor::OLDEST)).await, [None, Some(2)]);
        instances.sleep(SECOND).await;
        assert!(logs::contain(r#"cannot decode a message of stream "room" as `u64`"#));
        Ok(())
    });
}

#[test]
fn input_beyond_a_limit_is_refused_and_the_largest_message_arrives() {
    Instances::run(3, Retention { stream_bytes: 1000, ..Retention::default() }, async |instances| {
        let streams = instances.streams(0).await;
        let long = "x".repeat(1025);
        let errors = [
            (streams.append(&long, 1).await, "the name of the stream has 1025 bytes"),
            (streams.append_once("room", &long, 1).await, "the key has 1025 bytes"),
            (streams.append("room", "x".repeat(256 << 10)).await, "the limit is 256 KiB"),
        ];
        for (result, text) in errors {
            assert!(result.as_ref().unwrap_err().to_string().contains(text), "{result:?}");
        }
        assert_eq!(streams.subscribe::<u64>(&long, None).next().await, None);

        let largest = "x".repeat((256 << 10) - 5);
        let mut subscription = instances.streams(1).await.subscribe("房间 ../7", None);
        streams.append("房间 ../7", largest.clone()).await?;
        assert!(next_entry(&mut subscription).await.item == StreamItem::Message(largest));
        Ok(())
    });
}

#[test]
fn without_a_quorum_appends_fail_and_the_history_can_still_be_read() {
    Instances::run(3, Retention::default(), async |instances| {
        let streams = instances.streams(0).await;
        streams.append("room", 1_u64).await?;
        (1..3).try_for_each(|instance| instances.kill(instance))?;
        instances.sleep(10 * SECOND).await;
        assert_eq!(streams.append("room", 2_u64).await, Err(StreamError::Store(StoreError::NoMajority)));
        assert!(instances.0.process(0).unwrap().can_serve().is_ok());

        let mut subscription = streams.subscribe("room", Cursor::OLDEST);
        assert_eq!(take(&mut subscription).await, [Some(1)]);
        instances.start(1..3).await?;
        streams.append("room", 3_u64).await?;
        assert_eq!(take(&mut subscription).await, [Some(3)]);
        Ok(())
    });
}

#[test]
fn remote_client_reads_in_pages_with_the_cursors_of_the_instances() {
    Instances::run(1, Retention::default(), async |instances| {
        let web = instances.web(0).await;
        let store = RemoteStore::of_kind(web.services.kv().node(), web.streams.store().node().kind());
        let remote = RemoteStreams::from(store);
        let start = remote.read::<u64>("room", None).await?[0].cursor;
        try_join_all((0..1100_u64).map(|number| web.streams.append("room", number))).await?;

        let first = remote.read::<u64>("room", Some(start)).await?;
        let second = remote.read::<u64>("room", Some(first[999].cursor)).await?;
        assert_eq!((first.len(), second.len(), second[99].cursor), (1000, 100, web.streams.cursor().await?));
        assert_eq!(remote.read::<u64>("room", Some(second[99].cursor)).await?[0].item, StreamItem::Heartbeat);
        assert_eq!(remote.read::<u64>("room", Some("?".into())).await?[0].item, StreamItem::Lagged);
        assert_eq!(remote.list(None).await?[0].messages, 1100);
        Ok(())
    });
}

async fn append_and_receive(process: Process) -> Result {
    let streams = Streams::start(&process).await?;
    let mut subscription = streams.subscribe("room", None);
    streams.append("room", 1_u64).await?;
    assert_eq!(take(&mut subscription).await, [Some(1)]);
    process.stop().await?;
    assert_eq!(subscription.next().await.unwrap().item, StreamItem::Heartbeat);
    assert_eq!(subscription.next().await, None);
    Ok(())
}

#[tokio::test]
async fn streams_run_on_tokio() -> Result {
    append_and_receive(Process::temporary()?).await
}

#[test]
fn streams_run_on_smol() -> Result {
    Smol::global()?.block_on(async { append_and_receive(Process::temporary()?).await })
}
