//! Tests that a replay from the oldest message reports a missing beginning, and that bounds outlast restores.

use super::instances::{Instances, next_entry, take};
use devts::Result;
use devts_fixtures::SECOND;
use devts_nodes::store::RemoteStore;
use devts_nodes::streams::{Cursor, RemoteStreams, Retention, StreamItem, Streams, Subscription};

const SHORT: Retention = Retention { age: SECOND.saturating_mul(8), stream_bytes: 300, total_bytes: 1 << 20 };

/// Leaves the message 2 in `expired`, `trimmed` and `whole`, and none in `gone`. Only `whole` has lost none.
async fn lose_beginnings(instances: &Instances) -> Result<Streams> {
    let streams = instances.streams(0).await;
    streams.append("expired", 1_u64).await?;
    streams.append("gone", 1_u64).await?;
    instances.sleep(10 * SECOND).await;
    streams.append("trimmed", "x".repeat(100)).await?;
    for name in ["expired", "trimmed", "whole"] {
        streams.append(name, 2_u64).await?;
    }
    instances.sleep(SECOND / 2).await;
    Ok(streams)
}

async fn assert_replays(streams: &Streams) -> Result {
    let replay = |name| streams.subscribe(name, Cursor::OLDEST);
    assert_eq!(take(&mut replay("expired")).await, [None, Some(2)]);
    assert_eq!(take(&mut replay("trimmed")).await, [None, Some(2)]);
    assert_eq!(take(&mut replay("whole")).await, [Some(2)]);
    let mut gone = replay("gone");
    streams.append("gone", 3_u64).await?;
    assert_eq!(take(&mut gone).await, [None, Some(3)]);
    Ok(())
}

#[test]
fn replay_reports_a_missing_beginning_and_continues_with_the_retained_messages() {
    for count in [1, 3, 5] {
        Instances::run(count, SHORT, async |instances| {
            lose_beginnings(instances).await?;
            assert_replays(&instances.streams(count - 1).await).await
        });
    }
}

#[test]
fn client_that_reconnects_during_a_replay_learns_of_the_loss_once() {
    Instances::run(1, SHORT, async |instances| {
        let streams = lose_beginnings(instances).await?;
        let mut replay = streams.subscribe::<u64>("expired", Cursor::OLDEST);
        let heartbeat = replay.next().await.unwrap();
        let lagged = replay.next().await.unwrap();
        assert_eq!([heartbeat.item, lagged.item], [StreamItem::Heartbeat, StreamItem::Lagged]);
        assert_eq!(take(&mut streams.subscribe("expired", heartbeat.cursor)).await, [None, Some(2)]);
        assert_eq!(take(&mut streams.subscribe("expired", lagged.cursor)).await, [Some(2)]);
        Ok(())
    });
}

#[test]
fn remote_replay_reports_a_missing_beginning() {
    Instances::run(1, SHORT, async |instances| {
        let streams = lose_beginnings(instances).await?;
        let web = instances.web(0).await;
        let store = RemoteStore::of_kind(web.services.kv().node(), streams.store().node().kind());
        let remote = RemoteStreams::from(store);
        for (name, expected) in [
            ("expired", &[StreamItem::Lagged, StreamItem::Message(2)][..]),
            ("trimmed", &[StreamItem::Lagged, StreamItem::Message(2)]),
            ("gone", &[StreamItem::Lagged]),
            ("whole", &[StreamItem::Message(2)]),
        ] {
            let entries = remote.read::<u64>(name, Some(Cursor::OLDEST)).await?;
            assert!(entries.iter().map(|entry| &entry.item).eq(expected), "{name}: {entries:?}");
            let resumed = remote.read::<u64>(name, Some(entries[0].cursor)).await?;
            assert_eq!(&resumed[0].item, expected.get(1).unwrap_or(&StreamItem::Heartbeat));
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn instance_that_starts_from_a_snapshot_reports_exactly_the_missing_beginnings() {
    Instances::run(3, Retention { age: 60 * SECOND, ..SHORT }, async |instances| {
        let streams = instances.streams(0).await;
        streams.append("expired", 1_u64).await?;
        instances.sleep(65 * SECOND).await;
        streams.append("expired", 2_u64).await?;
        streams.append("whole", 2_u64).await?;
        instances.force_snapshot().await?;
        instances.replace(2).await?;
        let replaced = instances.streams(2).await;
        assert_eq!(take(&mut replaced.subscribe("expired", Cursor::OLDEST)).await, [None, Some(2)]);
        assert_eq!(take(&mut replaced.subscribe("whole", Cursor::OLDEST)).await, [Some(2)]);

        // No instance remembers the loss after a restart of all.
        (0..3).try_for_each(|instance| instances.kill(instance))?;
        instances.start(0..3).await?;
        let restarted = instances.streams(0).await;
        assert_eq!(take(&mut restarted.subscribe("expired", Cursor::OLDEST)).await, [None, Some(2)]);

        // Nor can one tell a new stream from an expired one, except by a cursor from before its first append.
        let start = restarted.cursor().await?;
        restarted.append("new", 3_u64).await?;
        assert_eq!(take(&mut restarted.subscribe("new", Cursor::OLDEST)).await, [None, Some(3)]);
        assert_eq!(take(&mut restarted.subscribe("new", start)).await, [Some(3)]);
        Ok(())
    });
}

async fn lose_all_disks(instances: &Instances) -> Result {
    instances.kill(0)?;
    instances.erase_disk(0)?;
    instances.start(0..1).await
}

/// Subscribes from the oldest message, and from a made-up cursor before all messages.
async fn earliest_subscriptions(streams: &Streams, bound: Cursor) -> Result<[Subscription<u64>; 2]> {
    let made_up = Cursor::from(format!("{}{:016x}", &streams.cursor().await?.to_string()[..16], 0));
    Ok([Cursor::OLDEST, made_up].map(|cursor| streams.subscribe("room", cursor).not_before(bound)))
}

/// Asserts that a subscriber with this bound gets none of the restored messages, and all later ones.
async fn assert_restored_history_is_hidden(instances: &Instances, bound: Cursor) -> Result {
    instances.sleep(2 * SECOND).await;
    let streams = instances.streams(0).await;
    let mut cursors = Vec::new();
    for mut subscription in earliest_subscriptions(&streams, bound).await? {
        let entry = next_entry(&mut subscription).await;
        assert_eq!(entry.item, StreamItem::Lagged);
        cursors.push(entry.cursor);
    }
    streams.append("room", 100_u64).await?;
    instances.kill(0)?;
    instances.start(0..1).await?;
    let streams = instances.streams(0).await;
    for mut subscription in earliest_subscriptions(&streams, bound).await? {
        assert_eq!(take(&mut subscription).await, [None, Some(100)]);
    }
    for cursor in cursors {
        assert_eq!(take(&mut streams.subscribe("room", cursor).not_before(bound)).await, [Some(100)]);
    }
    Ok(())
}

#[test]
fn restore_does_not_reveal_what_a_bound_has_hidden() {
    Instances::run(1, Retention::default(), async |instances| {
        // The second bound is from a store that was itself restored.
        for _ in 0..2 {
            let web = instances.web(0).await;
            let joined_at = web.streams.append("room", 1_u64).await?;
            web.services.backups().replace(&web.services.backups().take().await?).await?;
            assert_restored_history_is_hidden(instances, joined_at).await?;
        }
        Ok(())
    });
}

#[test]
fn bound_from_an_empty_store_hides_the_history_that_is_restored_later() {
    Instances::run(1, Retention::default(), async |instances| {
        let web = instances.web(0).await;
        for number in 0..10_u64 {
            web.streams.append("room", number).await?;
        }
        let backup = web.services.backups().take().await?;
        lose_all_disks(instances).await?;
        let web = instances.web(0).await;
        let joined_at = web.streams.cursor().await?;
        web.services.backups().replace(&backup).await?;
        assert_restored_history_is_hidden(instances, joined_at).await
    });
}

#[test]
fn bound_from_a_lost_store_hides_nothing_in_an_empty_one() {
    Instances::run(1, Retention::default(), async |instances| {
        let mut joined_at = Cursor::OLDEST;
        for number in 0..10_u64 {
            joined_at = instances.streams(0).await.append("room", number).await?;
        }
        lose_all_disks(instances).await?;
        let streams = instances.streams(0).await;
        streams.append("room", 100_u64).await?;
        instances.sleep(SECOND).await;
        for mut subscription in earliest_subscriptions(&streams, joined_at).await? {
            assert_eq!(take(&mut subscription).await, [Some(100)]);
        }
        Ok(())
    });
}

#[test]
fn bound_from_a_restored_store_hides_nothing_in_a_later_empty_one() {
    Instances::run(1, Retention::default(), async |instances| {
        let web = instances.web(0).await;
        web.services.backups().replace(&web.services.backups().take().await?).await?;
        instances.sleep(2 * SECOND).await;
        let joined_at = instances.streams(0).await.append("room", 1_u64).await?;
        lose_all_disks(instances).await?;
        let streams = instances.streams(0).await;
        streams.append("room", 100_u64).await?;
        instances.sleep(SECOND).await;
        for mut subscription in earliest_subscriptions(&streams, joined_at).await? {
            assert_eq!(take(&mut subscription).await, [Some(100)]);
        }
        Ok(())
    });
}

#[test]
fn instance_that_has_missed_a_restore_hides_its_history_from_a_later_bound() {
    Instances::run(1, Retention::default(), async |instances| {
        let streams = instances.streams(0).await;
        streams.append("room", 1_u64).await?;
        instances.sleep(SECOND).await;
        let restored_at = streams.store().time().await?.as_micros();
        let from_restored_store = Cursor::from(format!("{:016x}{restored_at:016x}", 7));
        for mut subscription in earliest_subscriptions(&streams, from_restored_store).await? {
            assert_eq!(take(&mut subscription).await, [None]);
        }
        Ok(())
    });
}
