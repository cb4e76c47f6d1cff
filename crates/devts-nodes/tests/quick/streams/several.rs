//! Tests subscriptions to several streams.

use super::instances::{Instances, next_entry};
use devts_fixtures::SECOND;
use devts_nodes::streams::{Cursor, Retention, StreamItem};
use futures_util::StreamExt;
use futures_util::future::join;

#[test]
fn one_cursor_resumes_several_streams_after_any_message() {
    Instances::run(3, Retention::default(), async |instances| {
        let streams = instances.streams(0).await;
        let mut cursor = streams.cursor().await?;
        let names = ["room", "room", "user", "room", "user", "user"];
        for (number, name) in names.into_iter().enumerate() {
            streams.append(name, number).await?;
        }
        instances.sleep(SECOND).await;
        for (number, name) in names.into_iter().enumerate() {
            let mut subscription = instances.streams(number % 3).await.subscribe_all(names, cursor);
            let entry = next_entry(&mut subscription).await;
            assert_eq!(entry.item, StreamItem::Message((name.to_owned(), number)));
            cursor = entry.cursor;
        }
        Ok(())
    });
}

#[test]
fn replay_reports_a_loss_and_starts_at_the_oldest_message_of_each_stream() {
    Instances::run(1, Retention { stream_bytes: 200, ..Retention::default() }, async |instances| {
        let streams = instances.streams(0).await;
        for (name, number) in [("user", 1_u64), ("room", 2), ("room", 3)] {
            streams.append(name, number).await?;
        }
        instances.sleep(SECOND).await;
        let mut replay = streams.subscribe_all(["room", "user"], Cursor::OLDEST);
        assert_eq!(next_entry(&mut replay).await.item, StreamItem::Lagged);
        for (name, number) in [("user", 1_u64), ("room", 3)] {
            assert_eq!(next_entry(&mut replay).await.item, StreamItem::Message((name.to_owned(), number)));
        }
        Ok(())
    });
}

#[test]
fn subscription_to_no_stream_has_only_heartbeats_until_the_shutdown() {
    Instances::run(1, Retention::default(), async |instances| {
        let empty = instances.streams(0).await.subscribe_all::<u64>([""; 0], None);
        let stop = async {
            instances.sleep(20 * SECOND).await;
            instances.0.process(0).unwrap().stop().await
        };
        let (items, stopped) = join(empty.map(|entry| entry.item).collect::<Vec<_>>(), stop).await;
        assert_eq!(items, vec![StreamItem::Heartbeat; 3]);
        stopped
    });
}
