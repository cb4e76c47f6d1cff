//! No logout is undone under random kills, partitions, wrong clocks and rolling restarts.

use devts::Result;
use devts::sim::{Faults, Run, Shared, Sim, seeds};
use devts_fixtures::SECOND;
use devts_nodes::Kv;
use devts_nodes::sessions::SessionStore;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tower_sessions::Session;
use tower_sessions::session::Id;

/// The responses that the clients have received, by the key of each session.
#[derive(Clone, Default)]
struct Outcomes {
    /// The acknowledged logouts, each with the node that served it.
    logged_out: BTreeMap<String, usize>,
    /// The acknowledged logins for which no logout was attempted.
    logged_in: BTreeSet<String>,
    /// Whether the save of a change has completed after the logout of its session.
    has_raced: bool,
}

#[test]
#[ignore = "slow"]
fn no_logout_is_undone_by_partitions_crashes_and_wrong_clocks() {
    let faults = Faults::all().clocks(true).every(Duration::from_secs(5));
    check(faults, true, async |_| Ok(()));
}

#[test]
#[ignore = "slow"]
fn no_logout_is_undone_by_partitions_without_data_directories() {
    check(Faults::only_partitions().clocks(true).every(Duration::from_secs(5)), false, async |_| Ok(()));
}

#[test]
#[ignore = "slow"]
fn no_logout_is_undone_by_a_rolling_restart_without_data_directories() {
    check(Faults::none().clocks(true), false, crate::simulated::restart);
}

fn check<F>(faults: Faults, has_data: bool, background: impl Fn(Run<Kv>) -> F + Copy + Send + Sync + 'static)
where
    F: Future<Output = Result> + Send + 'static,
{
    seeds(2).twice(1).check(|sim: &mut Sim<Kv>| {
        sim.joining(3, move |place| {
            let builder = devts::join(place.seeds(), Kv::default());
            if has_data { builder.expect(3).data("kv") } else { builder }
        });
        sim.faults(faults.clone());
        let outcomes = Shared::<Outcomes>::default();
        for _ in 0..3 {
            let outcomes = outcomes.clone();
            sim.workload(move |run| browse(run, outcomes));
        }
        sim.workload(background);
        let replicas = sim.observe(keys);
        let digests = sim.observe(|kv: &Kv| kv.store().digest());

        let seen = replicas.clone();
        let acknowledged = outcomes.clone();
        sim.always("the instance that served a logout never has the session again", move || {
            let replicas = seen.values();
            acknowledged.with(|acknowledged| {
                let undone = replicas.iter().find_map(|(node, keys)| {
                    keys.iter().find(|key| acknowledged.logged_out.get(*key) == Some(node))
                });
                undone.map_or(Ok(()), |key| Err(format!("{key} is back")))
            })
        });
        let acknowledged = outcomes.clone();
        sim.sometimes("a save completes after the logout", move || {
            acknowledged.with(|acknowledged| acknowledged.has_raced)
        });
        sim.eventually("all instances have the same sessions", 5 * SECOND, move || digests.all_equal());
        sim.eventually("no logout is undone and no login is lost", 5 * SECOND, move || {
            let acknowledged = outcomes.get();
            if let Some(key) =
                acknowledged.logged_out.keys().find(|key| replicas.any(|keys| keys.contains(*key)))
            {
                return Err(format!("{key} is back"));
            }
            let lost = acknowledged.logged_in.iter().find(|key| !replicas.all(|keys| keys.contains(*key)));
            lost.map_or(Ok(()), |key| Err(format!("{key} is lost")))
        });
    });
}

fn keys(kv: &Kv) -> BTreeSet<String> {
    let entries = kv.store().entries_after("", None);
    entries.filter(|(_, entry)| entry.value.is_some()).map(|(key, _)| key.to_owned()).collect()
}

/// Returns a random running node, and the session of a request to it.
fn request(run: &Run<Kv>, id: Option<Id>) -> Option<(usize, Session)> {
    let node = run.below(3) as usize;
    let store = SessionStore::new(run.node(node)?.into()).ids_from(run.cluster().machine(node)?);
    Some((node, Session::new(id, Arc::new(store), None)))
}

/// Logs in again and again. Most sessions are logged out while other requests change them.
async fn browse(run: Run<Kv>, outcomes: Shared<Outcomes>) -> Result {
    while !run.is_over() {
        run.sleep(Duration::from_millis(run.below(1000))).await;
        let Some((_, session)) = request(&run, None) else { continue };
        session.insert("user", "Ada").await?;
        let Some(id) = session.save().await.ok().and(session.id()) else { continue };
        if run.below(10) == 0 {
            outcomes.with(|outcomes| outcomes.logged_in.insert(SessionStore::key(&id)));
            continue;
        }
        run.sleep(Duration::from_millis(run.below(3000))).await;
        for delay in [0, run.below(5), run.below(8000)] {
            run.spawn(change(run.clone(), id, Duration::from_millis(delay), outcomes.clone()));
        }
        if let Some((node, logout)) = request(&run, Some(id))
            && logout.flush().await.is_ok()
        {
            outcomes.with(|outcomes| outcomes.logged_out.insert(SessionStore::key(&id), node));
        }
    }
    Ok(())
}

/// A request that loads the session, and saves a change after `delay`. It fails if its node crashes.
async fn change(run: Run<Kv>, id: Id, delay: Duration, outcomes: Shared<Outcomes>) -> Result {
    let Some((_, session)) = request(&run, Some(id)) else { return Ok(()) };
    if session.get::<String>("user").await.is_ok_and(|user| user.is_some()) {
        session.insert("cart", run.random()).await?;
        run.sleep(delay).await;
        if session.save().await.is_ok() {
            let key = SessionStore::key(&id);
            outcomes.with(|outcomes| outcomes.has_raced |= outcomes.logged_out.contains_key(&key));
        }
    }
    Ok(())
}
