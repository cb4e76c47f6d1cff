//! `Sim::releases` passes a correct program, and names the mistakes of a flawed second release.

use devts::sim::{Deployments, Faults, Plan, Release, Sim, seeds};
use devts::{Error, Event, Node, NodeHandle, Process, Result};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("keys.add")]
struct Add(u64);

#[derive(Default)]
struct Keys(BTreeSet<u64>);

#[devts::node("keys")]
impl Node for Keys {
    #[on]
    fn add(&mut self, Add(key): Add) {
        self.0.insert(key);
    }
    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        self.0.clone()
    }
    #[restore]
    fn restore(&mut self, keys: BTreeSet<u64>) {
        self.0 = keys;
    }
    #[merge]
    fn merge(&mut self, keys: BTreeSet<u64>) {
        self.0.extend(keys);
    }
}

const CORRECT: u8 = 0;
const FAILS_TO_START: u8 = 1;
const NEVER_STARTS: u8 = 2;
const EXITS: u8 = 3;
const STOPS_SLOWLY: u8 = 4;
const REFUSES_WRITES: u8 = 5;
const LOSES_A_KEY: u8 = 6;
const CHANGES_A_VALUE: u8 = 7;
const DIVERGES: u8 = 8;

struct Program<const MISTAKE: u8>(NodeHandle<Keys>);

impl<const MISTAKE: u8> Release for Program<MISTAKE> {
    async fn start(process: &Process) -> Result<Self> {
        let drain_timeout = Duration::from_secs(if MISTAKE == STOPS_SLOWLY { 60 } else { 1 });
        let process = process.clone().with_drain_timeout(drain_timeout);
        match MISTAKE {
            FAILS_TO_START => Err(Error::msg("a setting is missing")),
            NEVER_STARTS => std::future::pending().await,
            _ => Ok(Program(process.join(Keys::default()).data(process.path("keys")?).await?)),
        }
    }

    async fn write(&self, key: u64) -> Result<String> {
        match MISTAKE {
            EXITS => self.0.stop().await?,
            REFUSES_WRITES => return Err(Error::msg("read-only")),
            _ => self.0.emit(Add(key)).include_self().everywhere().await?,
        }
        Ok("tea".into())
    }

    async fn read(&self) -> Result<BTreeMap<u64, String>> {
        let keys = self.0.with(|keys, _| keys.0.clone()).await?;
        let mut values: BTreeMap<u64, String> = keys.into_iter().map(|key| (key, "tea".into())).collect();
        match MISTAKE {
            LOSES_A_KEY => values.remove(&2),
            CHANGES_A_VALUE => values.insert(2, "cake".into()),
            DIVERGES => values.insert(0, self.0.id().to_string()),
            _ => None,
        };
        Ok(values)
    }
}

fn upgrade_to<const MISTAKE: u8>(sim: &mut Sim<Deployments>, instances: usize) {
    sim.releases::<Program<CORRECT>, Program<MISTAKE>>(instances);
}

/// Leaves a single rolling upgrade.
fn shorten(sim: &mut Sim<Deployments>) {
    sim.faults(Faults::none());
    sim.lasting(Duration::ZERO);
    sim.settling(Duration::from_secs(10));
}

#[track_caller]
fn assert_reported<const OLD: u8, const NEW: u8>(expected: &str) {
    let outcome = seeds(1).twice(0).unshrunk().run(|sim| {
        sim.releases::<Program<OLD>, Program<NEW>>(3);
        shorten(sim);
    });
    let report = outcome.expect_err(expected).to_string();
    assert!(report.contains(expected) && report.contains("rolling upgrade"), "{report}");
}

#[test]
#[ignore = "slow"]
fn unchanged_program_survives_deployments() {
    seeds(4).twice(1).check(|sim| upgrade_to::<CORRECT>(sim, [3, 1, 2, 5][sim.seed() as usize % 4]));
}

#[test]
#[ignore = "slow"]
fn report_names_the_mistake() {
    assert_reported::<CORRECT, FAILS_TO_START>("(new) exited: a setting is missing");
    assert_reported::<CORRECT, NEVER_STARTS>("(new) is still in `Release::start`");
    assert_reported::<CORRECT, EXITS>("(new) exited: one of its nodes has stopped");
    assert_reported::<STOPS_SLOWLY, CORRECT>("still running 30s after SIGTERM");
    assert_reported::<CORRECT, REFUSES_WRITES>("n1 (new) acknowledges no write: read-only");
    assert_reported::<CORRECT, LOSES_A_KEY>("n1 (new) is missing 1 of");
    assert_reported::<CORRECT, CHANGES_A_VALUE>("and is now \"cake\"");
    assert_reported::<CORRECT, DIVERGES>("all replicas are equal");
}

#[test]
#[ignore = "slow"]
fn key_that_only_the_rolled_back_release_lacks_is_reported() {
    let outcome = seeds(10).twice(0).unshrunk().run(|sim| {
        sim.releases::<Program<LOSES_A_KEY>, Program<CORRECT>>(3);
        sim.faults(Faults::none());
    });
    let report = outcome.unwrap_err().to_string();
    assert!(report.contains("(old): key 2 is missing"), "{report}");
}

#[test]
fn faults_that_a_plan_leaves_are_repaired() {
    seeds(1).twice(0).check(|sim| {
        upgrade_to::<CORRECT>(sim, 3);
        sim.lasting(Duration::from_secs(10));
        sim.plan(Plan::parse("at 3s kill n1\nat 3s disk full n2\nat 3s cut n3 from others", 3).unwrap());
    });
}

#[test]
fn failure_is_shrunk_and_drawn() {
    let failure = seeds(1).twice(0).run(|sim| upgrade_to::<FAILS_TO_START>(sim, 3)).unwrap_err();
    assert_eq!(failure.plan(), Some(&Plan::new()), "{failure}");
    assert!(std::fs::read_to_string(failure.timeline().unwrap()).unwrap().contains("(new) starts"));
}
