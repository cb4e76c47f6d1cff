//! Production and staging were created separately. They have the same credentials and no cluster name, so
//! only their identity can keep them apart.

use super::power_off;
use devts::Process;
use devts::sim::{Fault, Machine, World};
use devts_fixtures::{MINUTE, SECOND, timeout, with_world};
use devts_nodes::Services;
use futures_util::future::join_all;
use std::sync::Arc;
use tower_sessions::Session;
use tower_sessions::session::Id;

const PRODUCTION: &str = "n1:4000,n2:4000,n3:4000";
const STAGING: &str = "s1:4000,s2:4000,s3:4000";
const FLAG: &str = "flag/payments";

#[derive(Debug, PartialEq)]
struct Outcome {
    flag_in_production: Option<String>,
    production_accepts_staging_login: bool,
    staging_accepts_production_login: bool,
    production_accepts_jobs: bool,
}

impl Outcome {
    fn of_separate_clusters() -> Outcome {
        Outcome {
            flag_in_production: Some("live".into()),
            production_accepts_staging_login: false,
            staging_accepts_production_login: false,
            production_accepts_jobs: true,
        }
    }
}

/// Returns `None` if the instance refuses to start, or keeps waiting.
async fn start(world: &World, machine: &Machine, seeds: &str, may_bootstrap: bool) -> Option<Services> {
    let process = Process::new(seeds).with_data("data").with_runtime(machine.start());
    let builder = Services::builder().bind(4000).expect(3).bootstrap(may_bootstrap);
    timeout(world, MINUTE, builder.start(&process)).await?.ok()
}

async fn create(world: &World, machines: &[Machine], seeds: &str) -> Vec<Services> {
    let started = join_all(machines.iter().map(|machine| start(world, machine, seeds, true))).await;
    started.into_iter().map(|services| services.expect("the first start succeeds")).collect()
}

async fn log_in(services: &Services, user: &str) -> Id {
    let session = Session::new(None, Arc::new(services.sessions()), None);
    session.insert("user", user).await.unwrap();
    session.save().await.unwrap();
    session.id().unwrap()
}

async fn accepts_login(services: &Services, cookie: Id) -> bool {
    let session = Session::new(Some(cookie), Arc::new(services.sessions()), None);
    matches!(session.get_value("user").await, Ok(Some(_)))
}

/// Restarts one instance of staging with these seed addresses, and switches staging off a minute later.
fn restart_staging_instance_with(seeds: &str) -> Outcome {
    with_world(1, async |world| {
        let production_hosts = ["n1", "n2", "n3"].map(|name| world.machine(name));
        let staging_hosts = ["s1", "s2", "s3"].map(|name| world.machine(name));
        let production = create(world, &production_hosts, PRODUCTION).await.remove(0);
        let staging = create(world, &staging_hosts, STAGING).await.remove(1);
        world.sleep(30 * SECOND).await;
        production.kv().put(FLAG, "live").everywhere().await.unwrap();
        let customer = log_in(&production, "ada").await;
        // Staging writes later, so its flag would win a merge.
        world.sleep(30 * SECOND).await;
        staging.kv().put(FLAG, "sandbox").everywhere().await.unwrap();
        let tester = log_in(&staging, "admin").await;
        world.sleep(30 * SECOND).await;

        world.apply(&Fault::kill(staging_hosts[0].id())).unwrap();
        world.sleep(2 * SECOND).await;
        let _restarted = start(world, &staging_hosts[0], seeds, false).await;
        world.sleep(MINUTE).await;
        let staging_accepts_production_login = accepts_login(&staging, customer).await;
        power_off(world, &staging_hosts);
        world.sleep(MINUTE).await;

        let flag = production.kv().get(FLAG).await.unwrap();
        Outcome {
            flag_in_production: flag.map(|value| String::from_utf8_lossy(&value).into_owned()),
            production_accepts_staging_login: accepts_login(&production, tester).await,
            staging_accepts_production_login,
            production_accepts_jobs: production.queue::<u32>("mail").push(1).await.is_ok(),
        }
    })
}

#[test]
fn clusters_stay_apart_when_an_instance_restarts_with_its_own_seeds() {
    assert_eq!(restart_staging_instance_with(STAGING), Outcome::of_separate_clusters());
}

#[test]
fn clusters_stay_apart_when_an_instance_restarts_with_the_seeds_of_the_other() {
    assert_eq!(restart_staging_instance_with(PRODUCTION), Outcome::of_separate_clusters());
}
