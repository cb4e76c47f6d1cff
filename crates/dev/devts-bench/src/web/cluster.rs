//! Runs a cluster of three `Kv` or `Hub` nodes. This process is one member, and the other two are child
//! processes.

use super::rounds::TIMEOUT;
use crate::Result;
use crate::child::end_with_parent;
use crate::process::start_child;
use devts::{Node, NodeHandle};
use devts_harness::Child;
use devts_nodes::{Hub, Kv, KvConfig, Limits};
use devts_tokio::Tokio;
use std::process::Command;
use std::time::{Duration, Instant};

/// The subcommand that starts one of the other members.
pub(crate) const MEMBER_SUBCOMMAND: &str = "web-member";

const LOOPBACK: &str = "127.0.0.1:0";

/// Runs `web-member KIND SEED_ADDRESS`.
pub(crate) fn run_member(arguments: &[String]) -> Result {
    end_with_parent()?;
    match arguments {
        [kind, seed] if *kind == Kv::kind() => serve(kv(), seed),
        [kind, seed] if *kind == Hub::kind() => serve(Hub::default(), seed),
        _ => Err("a member needs a kind of node and a seed address".into()),
    }
}

fn serve(node: impl Node, seed: &str) -> Result {
    devts_tokio::block_on(async {
        let node = devts::join(seed, node).bind(LOOPBACK).runtime(Tokio::current()?).must_join().await?;
        Ok(node.stopped().await?)
    })?
}

/// Returns a map with the capacity for any number of sessions.
pub(super) fn kv() -> Kv {
    let limits = Limits { entries: usize::MAX, bytes: usize::MAX };
    Kv::new(KvConfig { limits, ..KvConfig::default() })
}

/// A running cluster.
pub(super) struct Cluster<N: Node> {
    pub(super) node: NodeHandle<N>,
    pub(super) others: [Child; 2],
}

impl<N: Node> Cluster<N> {
    /// Starts `node` and two others of its kind, and waits until all three are ready.
    pub(super) async fn start(node: N) -> Result<Cluster<N>> {
        let node = devts::join((), node).bind(LOOPBACK).runtime(Tokio::current()?).await?;
        let spawn = || {
            let mut command = Command::new(std::env::current_exe()?);
            command.args([MEMBER_SUBCOMMAND, N::kind(), &node.address().to_string()]);
            start_child(command)
        };
        let others = [spawn()?, spawn()?];
        let cluster = Cluster { node, others };
        let start = Instant::now();
        while !cluster.is_complete() {
            if start.elapsed() > TIMEOUT {
                return Err(format!("the other members have not joined within {TIMEOUT:?}").into());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(cluster)
    }

    /// Stops all members. Fails if a member was lost, because that makes replication cheaper.
    pub(super) async fn stop(self) -> Result {
        if !self.is_complete() {
            return Err("the results are invalid, because a member has failed during the benchmark".into());
        }
        Ok(self.node.stop().await?)
    }

    fn is_complete(&self) -> bool {
        self.node.view().iter().filter(|member| member.ready).count() == 3
    }
}
