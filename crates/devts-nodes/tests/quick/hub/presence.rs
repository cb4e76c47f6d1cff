//! Tests of presence.

use super::{Scenario, life, random_faults, running_lives, scenario};
use devts::membership::Life;
use devts::sim::{Fault, MachineId, Run, Shared, Sim};
use devts::{Bytes, Result};
use devts_fixtures::{MILLISECOND, SECOND};
use devts_nodes::presence::{EntryId, PresenceEvent, PresenceFeed, Roster, Tracked};
use devts_nodes::{Hub, HubError, HubHandle};
use futures_util::FutureExt;
use std::collections::BTreeMap;

/// The key and metadata of each entry.
type Entries = BTreeMap<EntryId, (String, u32)>;

fn flatten(roster: Roster<u32>) -> Entries {
    let mut entries = Entries::new();
    for (key, tabs) in roster {
        entries.extend(tabs.into_iter().map(|entry| (entry.id, (key.clone(), entry.meta.unwrap()))));
    }
    entries
}

async fn keys(hub: &HubHandle) -> Result<Vec<String>> {
    Ok(hub.presence("room").list::<u32>().await?.into_keys().collect())
}

/// Waits for changes to spread, and describes the items that the feed then has ready.
async fn changes(s: &Scenario, feed: &mut PresenceFeed<u32>) -> Vec<String> {
    // A snapshot is requested when the feed is polled.
    let mut events = super::drain(feed);
    s.sleep(SECOND).await;
    events.extend(super::drain(feed));
    let describe = |event| match event {
        PresenceEvent::<u32>::Snapshot(roster) => format!("snapshot {:?}", roster.keys()),
        PresenceEvent::Joined { key, is_first, .. } => format!("{key} joined, first: {is_first}"),
        PresenceEvent::Updated { key, entry } => format!("{key} is {}", entry.meta.unwrap()),
        PresenceEvent::Left { key, is_last, .. } => format!("{key} left, last: {is_last}"),
    };
    events.into_iter().map(describe).collect()
}

#[test]
fn two_tabs_are_one_key_with_two_entries() {
    scenario(async |s| {
        let mut feed = s.hub(2).presence("room").follow();
        assert_eq!(changes(&s, &mut feed).await, ["snapshot []"]);
        let _elsewhere = s.hub(0).presence("room/2").track("bob", &0).await?;
        let laptop = s.hub(0).presence("room").track("ada", &1).await?;
        assert_eq!(changes(&s, &mut feed).await, ["ada joined, first: true"]);
        let phone = s.hub(1).presence("room").track("ada", &2).await?;
        phone.update(&3).await?;
        phone.update(&3).await?;
        assert_eq!(changes(&s, &mut feed).await, ["ada joined, first: false", "ada is 3"]);

        let expected = Entries::from([(laptop.id(), ("ada".into(), 1)), (phone.id(), ("ada".into(), 3))]);
        assert_eq!(flatten(s.hub(2).presence("room").list().await?), expected);
        drop(laptop);
        assert_eq!(changes(&s, &mut feed).await, ["ada left, last: false"]);
        drop(phone);
        assert_eq!(changes(&s, &mut feed).await, ["ada left, last: true"]);
        assert_eq!(s.gauge(1, "devts_hub_presence_bytes").await, 0);
        assert_eq!(s.gauge(2, "devts_hub_presence_entries").await, 1);
        Ok(())
    });
}

#[test]
fn entries_leave_with_their_instance_and_return_after_a_partition() {
    scenario(async |s| {
        let ada = s.hub(0).presence("room").track("ada", &0).await?;
        let bob = s.hub(0).presence("room").track("bob", &0).await?;
        let _eve = s.hub(1).presence("room").track("eve", &0).await?;
        s.isolate(0).await;
        assert_eq!(keys(&s.hub(0)).await?, ["ada", "bob"]);
        assert_eq!(keys(&s.hub(2)).await?, ["eve"]);

        ada.update(&7).await?;
        drop(bob);
        s.heal().await;
        assert_eq!(keys(&s.hub(0)).await?, ["ada", "eve"]);
        assert_eq!(flatten(s.hub(2).presence("room").list().await?)[&ada.id()], ("ada".into(), 7));

        // A process that has just refuted a suspicion takes up to 4 s to be removed.
        s.apply(Fault::kill(MachineId(1)));
        s.sleep(5 * SECOND).await;
        assert_eq!(keys(&s.hub(2)).await?, ["ada"]);
        Ok(())
    });
}

#[test]
fn joining_instance_lists_existing_entries_at_once() {
    scenario(async |s| {
        let _ada = s.hub(0).presence("room").track("ada", &0).await?;
        let _bob = s.hub(1).presence("room").track("bob", &0).await?;
        assert_eq!(keys(&s.restart(1).await?).await?, ["ada"]);
        Ok(())
    });
}

#[test]
fn cancelled_track_leaves_no_entry() {
    scenario(async |s| {
        let room = s.hub(0).presence("room");
        let mut track = Box::pin(room.track("ada", &0));
        assert!(track.as_mut().now_or_never().is_none());
        s.sleep(SECOND).await;
        assert_eq!(keys(&s.hub(1)).await?, ["ada"]);
        drop(track);
        s.sleep(SECOND).await;
        assert!(keys(&s.hub(1)).await?.is_empty());
        Ok(())
    });
}

#[test]
fn key_with_undecodable_metadata_is_listed_with_the_error() {
    scenario(async |s| {
        let _ada = s.hub(0).presence("room").track("ada", &String::from("another type")).await?;
        assert!(s.hub(0).presence("room").list::<u32>().await?["ada"][0].meta.is_err());
        assert_eq!(s.gauge(0, "devts_hub_undecodable").await, 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn overloaded_replica_and_slow_subscriber_recover_from_a_snapshot_at_the_size_limit() {
    scenario(async |s| {
        let room = s.hub(0).presence("room");
        let mut feed = room.follow::<Bytes>();
        feed.next().await;
        s.apply(Fault::pause(MachineId(1), SECOND));
        let meta = Bytes::from(vec![0; 4000]);
        let mut guards = Vec::new();
        let error = loop {
            match room.track(guards.len().to_string(), &meta).await {
                Ok(guard) => guards.push(guard),
                Err(error) => break error,
            }
        };
        assert_eq!(error, HubError::TooManyEntries);
        assert!(matches!(feed.next().await, Some(PresenceEvent::Snapshot(all)) if all.len() == guards.len()));

        s.sleep(5 * SECOND).await;
        assert_eq!(s.gauge(1, "devts_hub_presence_entries").await, guards.len() as u64);
        assert!(s.gauge(1, "devts_hub_presence_repairs").await > 0);
        drop(guards);
        let _ada = room.track("ada", &meta).await?;
        s.sleep(SECOND).await;
        assert_eq!(s.gauge(1, "devts_hub_presence_entries").await, 1);
        Ok(())
    });
}

struct Tab {
    hub: Life,
    guard: Tracked,
    key: String,
    meta: u32,
}

#[derive(Default)]
struct Model {
    tabs: Vec<Tab>,
    /// What a subscriber on each hub has derived from its feed.
    followed: BTreeMap<Life, Entries>,
}

#[test]
#[ignore = "slow"]
fn subscribers_converge_on_the_live_entries_under_random_faults() {
    devts::sim::seeds(8).twice(1).check(|sim: &mut Sim<Hub>| {
        let run = random_faults(sim);
        let model = Shared::<Model>::default();
        let workload = model.clone();
        sim.workload(|run| open_and_close_tabs(run, workload));
        sim.eventually("every subscriber has exactly the live entries", 5 * SECOND, move || {
            model.with(|model| has_converged(model, &running_lives(&run)))
        });
    });
}

async fn open_and_close_tabs(run: Run<Hub>, model: Shared<Model>) -> Result {
    let mut tabs: Vec<Tab> = Vec::new();
    while !run.is_over() {
        run.running().into_iter().for_each(|hub| follow_once(hub.into(), &model));
        run.sleep(200 * MILLISECOND).await;
        let meta = run.below(100) as u32;
        let at = run.below(12) as usize;
        match tabs.get_mut(at) {
            Some(_) if meta < 50 => _ = tabs.swap_remove(at),
            Some(tab) => tab.meta = tab.guard.update(&meta).await.map_or(tab.meta, |()| meta),
            None => tabs.extend(open_tab(&run, meta).await),
        }
    }
    run.cluster().settled(100 * SECOND).await.map_err(|missing| devts::Error::msg(missing.join("; ")))?;
    run.running().into_iter().for_each(|hub| follow_once(hub.into(), &model));
    model.with(|model| model.tabs = tabs);
    Ok(())
}

async fn open_tab(run: &Run<Hub>, meta: u32) -> Option<Tab> {
    let hub = HubHandle::from(run.pick()?);
    let key = format!("user {}", run.below(4));
    let guard = hub.presence("room").track(&key, &meta).await.ok()?;
    Some(Tab { hub: life(hub.node())?, guard, key, meta })
}

/// Starts a subscriber on a hub that has none yet.
fn follow_once(hub: HubHandle, model: &Shared<Model>) {
    let is_new = |life: &Life| model.with(|model| !model.followed.contains_key(life));
    let Some(life) = life(hub.node()).filter(is_new) else { return };
    model.with(|model| model.followed.insert(life, Entries::new()));
    let mut feed = hub.presence("room").follow();
    let model = model.clone();
    hub.node().spawn(async move {
        while let Some(event) = feed.next().await {
            model.with(|model| apply(model.followed.get_mut(&life).unwrap(), event));
        }
    });
}

/// Applies an event, and checks that it is consistent with the events before it.
fn apply(entries: &mut Entries, event: PresenceEvent<u32>) {
    let is_offline = |entries: &Entries, key: &str| entries.values().all(|(other, _)| other != key);
    match event {
        PresenceEvent::Snapshot(roster) => *entries = flatten(roster),
        PresenceEvent::Joined { key, entry, is_first } => {
            assert_eq!(is_first, is_offline(entries, &key));
            assert_eq!(entries.insert(entry.id, (key, entry.meta.unwrap())), None);
        }
        PresenceEvent::Updated { key, entry } => {
            assert!(entries.insert(entry.id, (key, entry.meta.unwrap())).is_some());
        }
        PresenceEvent::Left { key, entry, is_last } => {
            assert_eq!(entries.remove(&entry.id), Some((key.clone(), entry.meta.unwrap())));
            assert_eq!(is_last, is_offline(entries, &key));
        }
    }
}

fn has_converged(model: &Model, running: &[Life]) -> std::result::Result<(), String> {
    let live = model.tabs.iter().filter(|tab| running.contains(&tab.hub));
    let expected: Entries = live.map(|tab| (tab.guard.id(), (tab.key.clone(), tab.meta))).collect();
    match running.iter().find(|hub| model.followed.get(hub) != Some(&expected)) {
        Some(hub) => Err(format!("{hub} has {:?} instead of {expected:?}", model.followed.get(hub))),
        None => Ok(()),
    }
}
