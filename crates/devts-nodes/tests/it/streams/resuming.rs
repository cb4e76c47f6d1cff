//! Tests which cursors stay valid through deployments, restores and lost disks, and which must not.

use super::instances::{Instances, next_entry, take};
use devts::rt::File;
use devts::sim::{Fault, MachineId, Shared};
use devts_fixtures::{SECOND, logs};
use devts_nodes::store::status;
use devts_nodes::streams::{Cursor, Retention, StreamItem, Streams};
use futures_util::StreamExt;
use futures_util::future::join_all;
use std::time::Duration;

#[test]
fn cursor_survives_the_replacement_of_all_instances_by_ones_with_empty_disks() {
    Instances::run(3, Retention::default(), async |instances| {
        let start = instances.streams(0).await.cursor().await?;
        for instance in 0..3 {
            instances.streams(instance).await.append("room", instance as u64).await?;
            instances.replace(instance).await?;
            instances.sleep(30 * SECOND).await;
        }
        let mut subscription = instances.streams(0).await.subscribe("room", start);
        assert_eq!(take(&mut subscription).await, [Some(0), Some(1), Some(2)]);
        Ok(())
    });
}

#[test]
fn client_that_has_received_no_message_resumes_from_its_heartbeat() {
    Instances::run(3, Retention { age: 30 * SECOND, ..Retention::default() }, async |instances| {
        let (first, second) = (instances.streams(0).await, instances.streams(1).await);
        let mut quiet = first.subscribe::<u64>("quiet", None);
        let initial = quiet.next().await.unwrap();
        assert_eq!(initial.item, StreamItem::Heartbeat);
        let mut cursor = initial.cursor;
        for _ in 0..6 {
            second.append("busy", 0_u64).await?;
            cursor = quiet.next().await.unwrap().cursor;
        }
        second.append("quiet", 1_u64).await?;
        assert_eq!(take(&mut second.subscribe("quiet", cursor)).await, [Some(1)]);
        drop(quiet);
        assert_eq!(take(&mut instances.streams(2).await.subscribe("quiet", initial.cursor)).await, [Some(1)]);
        Ok(())
    });
}

#[test]
fn instance_that_is_behind_the_cursor_repeats_nothing() {
    Instances::run(3, Retention::default(), async |instances| {
        let (ahead, behind) = (instances.streams(0).await, instances.streams(2).await);
        instances.0.apply(&Fault::isolate(MachineId(2), 3))?;
        instances.sleep(3 * SECOND).await;
        ahead.append("room", 1_u64).await?;
        let mut subscription = behind.subscribe("room", ahead.append("room", 2_u64).await?);
        ahead.append("room", 3_u64).await?;
        for _ in 0..3 {
            assert_eq!(subscription.next().await.unwrap().item, StreamItem::Heartbeat);
        }
        instances.0.heal();
        assert_eq!(take(&mut subscription).await, [Some(3)]);
        Ok(())
    });
}

#[test]
fn subscribers_that_stall_while_their_cursor_is_checked_do_not_block_other_calls() {
    Instances::run(3, Retention::default(), async |instances| {
        for instance in 0..3 {
            let streams = instances.streams(instance).await;
            let real = streams.append("room", 1_u64).await?.to_string();
            let future = Cursor::from(format!("{}{:016x}", &real[..16], 1000));
            // They outnumber the calls that a node may have in flight, and ask the leader after a second.
            let mut stalled: Vec<_> = (0..300).map(|_| streams.subscribe::<u64>("room", future)).collect();
            let reading = join_all(stalled.iter_mut().map(next_entry));
            _ = streams.store().node().with_timeout(SECOND + Duration::from_micros(1), reading).await;
            assert_eq!(streams.cursor().await?.to_string(), real);
        }
        Ok(())
    });
}

#[test]
fn subscriber_of_an_instance_without_a_replica_notices_a_loss() {
    Instances::run(3, Retention { age: 5 * SECOND, ..Retention::default() }, async |instances| {
        (1..3).try_for_each(|instance| instances.kill(instance))?;
        instances.erase_disk(2)?;
        instances.0.start(2)?;
        while instances.0.node(2).is_none() {
            instances.sleep(SECOND).await;
        }
        let mut waiting = instances.streams(2).await.subscribe("room", None);
        let heartbeat = waiting.next().await.unwrap();

        instances.0.apply(&Fault::isolate(MachineId(2), 3))?;
        instances.start(1..2).await?;
        let streams = instances.streams(0).await;
        streams.append("room", 1_u64).await?;
        instances.sleep(10 * SECOND).await;
        instances.0.heal();
        instances.until_ready(2).await;
        streams.append("room", 2_u64).await?;
        let mut resumed = streams.subscribe("room", heartbeat.cursor);
        assert_eq!([take(&mut waiting).await, take(&mut resumed).await], [[None]; 2]);
        Ok(())
    });
}

#[test]
fn malformed_foreign_and_future_cursors_lag_and_continue_at_the_present() {
    Instances::run(3, Retention::default(), async |instances| {
        let streams = instances.streams(0).await;
        let real = streams.append("room", 1_u64).await?.to_string();
        let foreign = format!("{:016x}{}", 1, &real[16..]);
        let future = format!("{}{:016x}", &real[..16], 1000);
        for text in [&real[..31], "undefined", &foreign, &future] {
            let mut subscription = streams.subscribe("room", Cursor::from(text));
            assert_eq!(take(&mut subscription).await, [None], "{text}");
            streams.append("room", 2_u64).await?;
            assert_eq!(take(&mut subscription).await, [Some(2)], "{text}");
        }
        Ok(())
    });
}

#[test]
fn replay_from_the_oldest_message_notices_a_loss_when_it_resumes() {
    Instances::run(1, Retention { age: 5 * SECOND, ..Retention::default() }, async |instances| {
        let streams = instances.streams(0).await;
        let first = streams.subscribe::<u64>("job", Cursor::OLDEST).next().await.unwrap();
        streams.append("job", 1_u64).await?;
        instances.sleep(10 * SECOND).await;
        streams.append("job", 2_u64).await?;
        assert_eq!(take(&mut streams.subscribe("job", first.cursor)).await, [None]);
        Ok(())
    });
}

#[test]
fn lower_bound_hides_earlier_messages_and_is_harmless_once_they_have_expired() {
    Instances::run(1, Retention { age: 5 * SECOND, ..Retention::default() }, async |instances| {
        let streams = instances.streams(0).await;
        let start = streams.cursor().await?;
        let joined_at = streams.append("room", 1_u64).await?;
        let expired = streams.append("room", 2_u64).await?;
        let follow = |requested| streams.subscribe("room", requested).not_before(joined_at);
        assert_eq!([take(&mut follow(start)).await, take(&mut follow(Cursor::OLDEST)).await], [[Some(2)]; 2]);
        let mut malformed = streams.subscribe("room", Cursor::from("7")).not_before(Cursor::OLDEST);
        assert_eq!(take(&mut malformed).await, [None]);
        instances.sleep(10 * SECOND).await;
        streams.append("room", 3_u64).await?;
        assert_eq!(take(&mut follow(Cursor::OLDEST)).await, [None, Some(3)]);
        assert_eq!(take(&mut streams.subscribe("room", Cursor::OLDEST).not_before(expired)).await, [Some(3)]);
        Ok(())
    });
}

#[test]
fn last_heartbeat_before_a_stop_is_current_but_passes_no_unread_message() {
    Instances::run(3, Retention::default(), async |instances| {
        let streams = instances.streams(0).await;
        let start = streams.cursor().await?;
        let [quiet, unread] = ["quiet", "busy"].map(|name| streams.subscribe::<u64>(name, start));
        let end = streams.append("busy", 1_u64).await?;
        instances.sleep(SECOND).await;
        instances.0.process(0).unwrap().stop().await?;
        for (subscription, last) in [(quiet, end), (unread, start)] {
            assert_eq!(subscription.map(|entry| entry.cursor).collect::<Vec<_>>().await, [start, last]);
        }
        Ok(())
    });
}

/// Appends until the log indexes have passed those of an earlier store.
async fn append_many(streams: &Streams) -> devts::Result {
    for _ in 0..30 {
        streams.append("room", 9_u64).await?;
    }
    Ok(())
}

#[test]
fn subscribers_lag_after_a_restore() {
    Instances::run(3, Retention::default(), async |instances| {
        let web = instances.web(0).await;
        web.streams.append("room", 1_u64).await?;
        let backup = web.services.backups().take().await?;
        let cursor = web.streams.append("room", 2_u64).await?;
        let mut live = instances.streams(1).await.subscribe("room", cursor);

        web.services.backups().replace(&backup).await?;
        append_many(&web.streams).await?;
        assert_eq!(take(&mut live).await, [None]);
        assert_eq!(take(&mut web.streams.subscribe("room", cursor)).await, [None]);
        assert_eq!(take(&mut web.streams.subscribe("room", Cursor::OLDEST)).await, [Some(1), Some(9)]);
        Ok(())
    });
}

#[test]
fn after_the_loss_of_all_disks_cursors_lag_and_a_restore_keeps_new_messages() {
    Instances::run(3, Retention::default(), async |instances| {
        let web = instances.web(0).await;
        web.services.queue::<u64>("mail").push(1).await?;
        let cursor = web.streams.append("room", 1_u64).await?;
        let backup = web.services.backups().take().await?;
        (0..3).try_for_each(|instance| {
            instances.kill(instance).and_then(|()| instances.erase_disk(instance))
        })?;
        instances.start(0..3).await?;

        let web = instances.web(0).await;
        append_many(&web.streams).await?;
        assert_eq!(take(&mut web.streams.subscribe("room", cursor)).await, [None]);
        let refusal = web.services.backups().restore(&backup).await.unwrap_err().to_string();
        assert_eq!(refusal, "the store `raft-store/streams` already has data");
        web.services.backups().replace(&backup).await?;
        assert_eq!(web.services.queue::<u64>("mail").stats().await?.ready, 1);
        Ok(())
    });
}

#[test]
fn cursor_that_a_restore_of_all_volumes_has_undone_lags_and_is_logged() {
    Instances::run(3, Retention::default(), async |instances| {
        instances.streams(0).await.append("room", 1_u64).await?;
        let disk = |instance| instances.0.machine(instance).unwrap().disk();
        let mut snapshots = Vec::new();
        for instance in 0..3 {
            for name in disk(instance).list() {
                snapshots.push((instance, disk(instance).open(&name)?.read()?, name));
            }
        }
        let streams = instances.streams(0).await;
        append_many(&streams).await?;
        let cursor = streams.cursor().await?;
        for instance in 0..3 {
            instances.kill(instance)?;
            instances.erase_disk(instance)?;
        }
        for (instance, content, name) in snapshots {
            disk(instance).open(&name)?.write_at(0, &content)?;
        }
        instances.start(0..3).await?;

        let streams = instances.streams(0).await;
        streams.append("room", 2_u64).await?;
        assert_eq!(take(&mut streams.subscribe("room", cursor)).await, [None]);
        instances.sleep(SECOND).await;
        assert_eq!(logs::count("restored from volume snapshots"), 1);
        Ok(())
    });
}

#[test]
fn open_subscription_does_not_delay_a_graceful_stop() {
    Instances::run(3, Retention::default(), async |instances| {
        let mut subscription = instances.streams(0).await.subscribe::<u64>("room", None);
        let process = instances.0.process(0).unwrap().with_drain_timeout(2 * SECOND);
        let signalled_at = instances.0.world().now();
        process.drain();
        let server = async {
            process.shutdown_signal().await;
            while subscription.next().await.is_some() {}
            assert_eq!((instances.0.world().now() - signalled_at).as_secs(), 2);
        };
        process.run_until(server).await?;
        assert_eq!(logs::count("has not finished its requests"), 0);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn ten_thousand_subscribers_resume_at_once_without_an_election_or_a_failed_check() {
    Instances::run(3, Retention::default(), async |instances| {
        let web = instances.web(0).await;
        let cursor = web.streams.cursor().await?;
        append_many(&instances.streams(1).await).await?;
        let terms = async || -> Vec<u64> {
            status(web.streams.store().node())
                .await
                .into_iter()
                .map(|(_, status)| status.unwrap().term)
                .collect()
        };
        let before = terms().await;
        let resumed = Shared::<usize>::default();
        for _ in 0..10_000 {
            let (mut subscription, resumed) = (web.streams.subscribe::<u64>("room", cursor), resumed.clone());
            web.streams.store().node().spawn(async move {
                assert_eq!(take(&mut subscription).await, [Some(9); 30]);
                resumed.with(|count| *count += 1);
                next_entry(&mut subscription).await;
            });
        }
        let limiter = web.services.rate_limiter("api", 1_000_000, SECOND);
        for key in 0..200 {
            assert!(limiter.check(&key.to_string()).await?.is_allowed());
            instances.sleep(Duration::from_millis(10)).await;
        }
        assert_eq!((resumed.get(), terms().await), (10_000, before));
        Ok(())
    });
}
