//! Defines `Place`, the environment that is passed to a node's constructor.

use super::recorder::id_of;
use devts_proto::NodeId;
use devts_rt::Runtime;
use devts_sim::{Disk, Machine};
use std::sync::Arc;

/// The environment of a node that is about to start: its id, disk, runtime and seed addresses.
///
/// It is passed to the closure of [`super::Sim::nodes`].
///
/// ```
/// use devts::sim::{Faults, Place, Sim};
/// # struct Logging { starts: u64 }
/// # #[devts::node("logging")] impl devts::Node for Logging {}
/// fn open(place: &Place) -> std::io::Result<Logging> {
///     let log = place.disk().open("starts")?; // the disk survives restarts
///     log.append(b"x")?;
///     log.sync()?;
///     Ok(Logging { starts: log.len()? })
/// }
///
/// devts::sim::seeds(1).check(|sim: &mut Sim<Logging>| {
///     sim.nodes(3, |place| open(place).expect("no disk faults are injected"));
///     sim.faults(Faults::only_crashes());
///     let starts = sim.observe(|node: &Logging| node.starts);
///     sim.always("a start is logged", move || starts.all(|starts| *starts > 0));
/// });
/// ```
#[derive(Clone, Debug)]
pub struct Place {
    pub(crate) node: usize,
    pub(crate) start: u16,
    pub(crate) machine: Machine,
    pub(crate) seeds: Vec<String>,
    /// The addresses of all machines of the cluster.
    pub(crate) instances: Arc<[String]>,
}

impl Place {
    /// Returns the index of the node: 0 for `n1`.
    pub fn node(&self) -> usize {
        self.node
    }

    /// Returns the node id, which stays the same across restarts. With
    /// [`Sim::real_ids`](super::Sim::real_ids), the node does not use it.
    pub fn id(&self) -> NodeId {
        id_of(self.node)
    }

    /// Returns how many times the node has been started, including this start.
    pub fn start(&self) -> u64 {
        u64::from(self.start)
    }

    /// Returns the machine's disk. It holds the files of previous processes, minus any writes lost in a
    /// crash.
    pub fn disk(&self) -> Disk {
        self.machine.disk()
    }

    /// Returns the seed addresses to join through.
    ///
    /// On the first start the list is empty for `n1` and contains `n1` for every other node. After a restart
    /// it contains all other nodes.
    pub fn seeds(&self) -> Vec<String> {
        self.seeds.clone()
    }

    /// Returns the machine as a runtime, for use before the node has a [`crate::Context`].
    pub fn runtime(&self) -> Arc<dyn Runtime> {
        Arc::new(self.machine.clone())
    }
}
