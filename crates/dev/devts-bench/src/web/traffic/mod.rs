//! Counts the bytes that a login causes, and the gossip, in simulated clusters of different sizes.

mod metered;

use super::service::new_session;
use crate::Result;
use crate::flags::{Flags, Subcommand};
use crate::table::thousands;
use devts::Node;
use devts::sim::{Settings, SimCluster, World, host::Mode};
use devts_harness::chart::{self, COLOURS, Lines, Scale, Series};
use devts_nodes::Services;
use devts_nodes::sessions::SessionStore;
use futures_util::future::{join, try_join_all};
use metered::{Meter, Metered, Sent};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tower_sessions::SessionStore as _;
use tower_sessions::session::Id;

pub(crate) const SUBCOMMAND: Subcommand = Subcommand { name: "traffic", arguments: "", help: HELP, run };

const HELP: &str = "\
counts the bytes per login and the gossip of simulated instances

Each runs `Services` and one more node, with simulated disks and without encryption.

--instances N,N the sizes of the clusters [default: 3,9,16,17,30,60]
--svg PATH      also plot the results";

/// 16 instances of four nodes are the largest full mesh.
const SIZES: &str = "3,9,16,17,30,60";
const LOGINS_PER_SECOND: u32 = 100;
const LOGINS: u32 = 900;
/// The length of the idle window and of the window with logins, so that both contain the same heartbeats. It
/// includes a second for the acknowledgements of the last login.
const WINDOW: Duration = Duration::from_secs((LOGINS / LOGINS_PER_SECOND + 1) as u64);
/// Beyond a full mesh, the links that are not needed close within this time after the start.
const SETTLE: Duration = Duration::from_secs(40);
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// The service's own node. It hands the session store to the benchmark.
struct App(SessionStore);

#[devts::node("app")]
impl Node for App {}

/// The results for one size.
struct Measured {
    instances: usize,
    idle: Sent,
    busy: Sent,
}

impl Measured {
    /// Returns the bytes that a login adds to the idle traffic, for each instance that has to receive it.
    fn per_login(&self, bytes: fn(&Sent) -> u64) -> f64 {
        (bytes(&self.busy) as f64 - bytes(&self.idle) as f64)
            / f64::from(LOGINS)
            / (self.instances - 1) as f64
    }

    fn without_gossip(&self) -> f64 {
        self.per_login(|sent| sent.other)
    }

    fn with_gossip(&self) -> f64 {
        self.per_login(|sent| sent.other + sent.gossip)
    }

    /// Returns the bytes per second and instance.
    fn rate(&self, bytes: u64) -> f64 {
        bytes as f64 / WINDOW.as_secs_f64() / self.instances as f64
    }
}

fn run(flags: &Flags) -> Result {
    let sizes: Vec<usize> = flags.list("--instances", SIZES)?;
    if sizes.iter().any(|size| *size < 2) {
        return Err("invalid --instances: a single instance replicates nothing, so start at 2".into());
    }
    let start = Instant::now();
    println!("Bytes per instance, at {LOGINS_PER_SECOND} logins per second in the whole cluster\n");
    println!("| Instances | Per login | With gossip | Gossip, idle | Gossip, logins | All traffic, idle |");
    println!("|---:|---:|---:|---:|---:|---:|");
    let mut results = Vec::new();
    for instances in sizes {
        eprintln!("simulating {instances} instances");
        let measured = measure(instances)?;
        let Measured { idle, busy, .. } = &measured;
        println!(
            "| {instances} | {} B | {} B | {} B/s | {} B/s | {} B/s |",
            thousands(measured.without_gossip()),
            thousands(measured.with_gossip()),
            thousands(measured.rate(idle.gossip)),
            thousands(measured.rate(busy.gossip)),
            thousands(measured.rate(idle.gossip + idle.other)),
        );
        results.push(measured);
    }
    if let Some(path) = flags.get::<PathBuf>("--svg")? {
        std::fs::write(path, plot(&results))?;
    }
    eprintln!("measured in {:.0} s", start.elapsed().as_secs_f64());
    Ok(())
}

fn measure(instances: usize) -> Result<Measured> {
    let mut settings = Settings::default();
    settings.latency = Duration::from_millis(1);
    // Hundreds of nodes that connect at the same instant would look like a task that spins.
    settings.spin = 1_000_000_000;
    let world = World::with(1, settings, Mode::Hash);
    let meter = Arc::new(Meter::default());
    let shared = meter.clone();
    let cluster = SimCluster::of_processes(&world, instances, move |process, place| {
        let transport = Metered::new(place.runtime().transport(), shared.clone());
        async move {
            let services = Services::builder().transport(transport).start(&process).await?;
            Ok(process.join(App(services.sessions().ids_from(place.runtime()))))
        }
    });
    world.block_on(async {
        let stores = start(&cluster).await?;
        // The first event of a node also announces its types.
        log_in(&world, &stores, instances as u32).await?;
        world.sleep(SETTLE).await;
        meter.take();
        world.sleep(WINDOW).await;
        let idle = meter.take();
        let ((), logins) = join(world.sleep(WINDOW), log_in(&world, &stores, LOGINS)).await;
        logins?;
        Ok(Measured { instances, idle, busy: meter.take() })
    })?
}

/// Starts all instances, and returns their session stores once they are ready.
async fn start(cluster: &SimCluster<App>) -> Result<Vec<SessionStore>> {
    (0..cluster.len()).try_for_each(|index| cluster.start(index))?;
    let is_ready = |index| {
        cluster.node(index).is_some() && cluster.process(index).is_some_and(|process| process.ready().is_ok())
    };
    while !(0..cluster.len()).all(is_ready) {
        if cluster.world().now() > START_TIMEOUT {
            return Err(format!("the instances have not become ready within {START_TIMEOUT:?}").into());
        }
        cluster.world().sleep(Duration::from_millis(100)).await;
    }
    let mut stores = Vec::new();
    for node in cluster.running() {
        stores.push(node.with(|app, _| app.0.clone()).await?);
    }
    Ok(stores)
}

/// Logs users in at a fixed rate, on one instance after another.
async fn log_in(world: &World, stores: &[SessionStore], count: u32) -> Result {
    let logins = (0..count).zip(stores.iter().cycle()).map(async |(number, store)| {
        world.sleep(Duration::from_secs(1) * number / LOGINS_PER_SECOND).await;
        store.create(&mut new_session(Id(number.into()))).await
    });
    try_join_all(logins).await?;
    Ok(())
}

fn plot(results: &[Measured]) -> String {
    let line = |name: &str, dashed: bool, value: fn(&Measured) -> f64| Series {
        name: name.into(),
        colour: COLOURS[usize::from(dashed)],
        dashed,
        points: results
            .iter()
            .map(|measured| (measured.instances as f64, value(measured).max(0.0)))
            .collect(),
    };
    let panel = |title, up, series| Lines { title, below: "instances", across: Scale::Linear, up, series };
    let logins = vec![
        line("without gossip", false, Measured::without_gossip),
        line("with gossip", true, Measured::with_gossip),
    ];
    let gossip = vec![
        line("idle", false, |measured| measured.rate(measured.idle.gossip)),
        line("during logins", true, |measured| measured.rate(measured.busy.gossip)),
    ];
    chart::svg(&[
        panel("Bytes per login and receiving instance", Scale::Linear, logins),
        panel("Gossip, in bytes per second and instance", Scale::Powers, gossip),
    ])
}
