//! `why`: explains membership changes. In a simulated cluster of five nodes, one node is killed, one is
//! partitioned and returns, and one loses a single link in one direction. After each fault, the example
//! prints another node's `Cluster::why` report about the affected node. It exits with 0 if all views are
//! correct.
//!
//! ```sh
//! cargo run --example why
//! ```

use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::why::{Standing, Why};
use devts::{Error, Node, Result};
use devts_examples::say;
use std::process::ExitCode;
use std::time::Duration;

struct Quiet;

#[devts::node("quiet")]
impl Node for Quiet {}

/// The simulated machines, named as in the output.
const N1: MachineId = MachineId(0);
const N3: MachineId = MachineId(2);
const N4: MachineId = MachineId(3);
const N5: MachineId = MachineId(4);

/// Returns the current report of `node` about `subject`.
async fn explain(cluster: &SimCluster<Quiet>, node: MachineId, subject: MachineId) -> Result<Why> {
    let id = devts::NodeId::new(subject.0 as u64 + 1).ok_or_else(|| Error::msg("a node id must not be 0"))?;
    let node = cluster.node(node.0).ok_or_else(|| Error::msg("the node is not running"))?;
    Ok(node.why(id).await?)
}

fn show(what: &str, why: &Why) {
    say(format_args!("{what}\n\n{why}\n"));
}

/// Returns whether all views are correct.
async fn scenario(cluster: SimCluster<Quiet>) -> Result<bool> {
    let formed = cluster.form(Duration::from_secs(10)).await;
    formed.map_err(|_| Error::msg("the five nodes do not form a cluster"))?;
    let world = cluster.world().clone();
    let pass = |seconds| world.sleep(Duration::from_secs(seconds));
    let apply = |fault: Fault| cluster.apply(&fault).map_err(Error::from);
    pass(60).await;

    apply(Fault::kill(N4))?;
    pass(5).await;
    let killed = explain(&cluster, N1, N4).await?;
    show("n4 was killed 5 s ago. n1 explains why it is down:", &killed);

    apply(Fault::partition(N5, [N1, MachineId(1), N3]))?;
    pass(10).await;
    let partitioned = explain(&cluster, N1, N5).await?;
    show("n5 was cut off from all others 10 s ago. n1 explains why it is down:", &partitioned);
    let alone = explain(&cluster, N5, N1).await?;
    show("and n5, which is alone, why n1 is down:", &alone);

    apply(Fault::Heal)?;
    pass(30).await;
    let back = explain(&cluster, N1, N5).await?;
    show("The partition healed 30 s ago. n1 reports on n5 again:", &back);

    apply(Fault::one_way(N3, N1))?;
    pass(10).await;
    let one_way_loss = explain(&cluster, N1, N3).await?;
    show(
        "All packets from n3 to n1 have been dropped for 10 s. n1 explains why n3 is not down:",
        &one_way_loss,
    );

    let down = |why: &Why| matches!(why.state, Standing::Down(_));
    let stays = matches!(one_way_loss.state, Standing::Member | Standing::Suspected);
    Ok([&killed, &partitioned, &alone].into_iter().all(down) && back.state == Standing::Member && stays)
}

fn main() -> ExitCode {
    devts_examples::announce_simulator();
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 5, |place| devts::join(place.seeds(), Quiet));
    devts_examples::verdict(
        world.block_on(scenario(cluster)),
        "a view is missing a live node or contains a dead one",
    )
}
