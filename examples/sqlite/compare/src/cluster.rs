//! The three processes of one side.

use crate::replica::{Load, Outcome};
use crate::table::{Settings, Side};
use devts::{Error, Result};
use devts_harness::{Child, free_port};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const REPLICAS: usize = 3;
/// The pause before a load, in which the previous side completes its checkpoints and snapshots.
const PAUSE: Duration = Duration::from_millis(500);

pub(crate) struct Cluster {
    side: Side,
    replicas: Vec<Child>,
}

impl Cluster {
    /// Starts the replicas, and warms them up.
    pub(crate) fn start(side: Side, directory: &Path) -> Result<Cluster> {
        let addresses = free_addresses()?;
        let mut cluster = Cluster { side, replicas: Vec::new() };
        for index in 0..REPLICAS {
            let directory = directory.join(format!("{side:?}-{index}"));
            let settings = Settings { side, directory, index, addresses: addresses.clone() };
            let mut command = Command::new(std::env::current_exe()?);
            command.arg(serde_json::to_string(&settings)?);
            let name = format!("replica {index} of {side:?}");
            cluster.replicas.push(Child::start_with_stderr(name, &mut command, Stdio::inherit())?);
        }
        cluster.run(Load { writers: 8, row_bytes: 1 })?;
        Ok(cluster)
    }

    /// Runs a load in the leader's process.
    pub(crate) fn run(&mut self, load: Load) -> Result<Outcome> {
        std::thread::sleep(PAUSE);
        for replica in &self.replicas {
            let line = replica.query(serde_json::to_string(&load)?)?;
            if let Some(outcome) = serde_json::from_str(&line)? {
                return Ok(outcome);
            }
        }
        Err(Error::msg(format!("{:?} has no leader", self.side)))
    }
}

fn free_addresses() -> Result<Vec<[String; 2]>> {
    let next = || free_port().map(|port| format!("127.0.0.1:{port}"));
    (0..REPLICAS).map(|_| Ok([next()?, next()?])).collect()
}
