//! The three processes of one side.

use crate::replica::{Load, Outcome};
use crate::table::{Settings, Side};
use devts::{Error, Result};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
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
            command.arg(serde_json::to_string(&settings)?).stdin(Stdio::piped()).stdout(Stdio::piped());
            cluster.replicas.push(command.spawn()?);
        }
        cluster.run(Load { writers: 8, row_bytes: 1 })?;
        Ok(cluster)
    }

    /// Runs a load in the leader's process.
    pub(crate) fn run(&mut self, load: Load) -> Result<Outcome> {
        std::thread::sleep(PAUSE);
        for replica in &mut self.replicas {
            let (input, output) =
                replica.stdin.as_mut().zip(replica.stdout.as_mut()).expect("both are pipes");
            writeln!(input, "{}", serde_json::to_string(&load)?)?;
            let mut line = String::new();
            if BufReader::new(output).read_line(&mut line)? == 0 {
                return Err(Error::msg(format!("a replica of {:?} has exited", self.side)));
            }
            if let Some(outcome) = serde_json::from_str(&line)? {
                return Ok(outcome);
            }
        }
        Err(Error::msg(format!("{:?} has no leader", self.side)))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for replica in &mut self.replicas {
            _ = replica.kill().and_then(|()| replica.wait());
        }
    }
}

fn free_addresses() -> Result<Vec<[String; 2]>> {
    let mut held = Vec::new(); // so that no port is returned twice
    let mut next = || -> Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?.to_string();
        held.push(listener);
        Ok(address)
    };
    (0..REPLICAS).map(|_| Ok([next()?, next()?])).collect()
}
