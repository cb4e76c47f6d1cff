//! Measures the CPU and memory usage of an idle node in a cluster of nine.

use crate::Result;
use crate::child::{self, Role};
use crate::host::Host;
use crate::lines::receive;
use crate::options::Options;
use std::time::Duration;

/// The number of nodes, which form a full mesh.
const NODES: usize = 9;

/// The resources that an idle node uses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Idle {
    pub(crate) host: Host,
    /// The CPU time in ms per second.
    pub(crate) cpu: f64,
    /// The total and the anonymous resident memory, in MiB.
    pub(crate) memory: [f64; 2],
}

pub(crate) fn run(options: &Options) -> Result<Vec<Idle>> {
    let hosts = if options.idle.is_zero() { &[][..] } else { &options.hosts };
    hosts.iter().map(|&host| watch(host, options.idle)).collect()
}

fn watch(host: Host, time: Duration) -> Result<Idle> {
    let first = child::start(host, Role::Idle { port: None, watch: Duration::ZERO })?;
    let port = Some(receive::<u16>(&first)?);
    let mut others = Vec::new();
    for _ in 2..NODES {
        others.push(child::start(host, Role::Idle { port, watch: Duration::ZERO })?);
    }
    for other in &others {
        receive::<u16>(other)?;
    }
    let last = child::start(host, Role::Idle { port, watch: time })?;
    receive::<u16>(&last)?;
    let (cpu, all, anonymous): (f64, u64, u64) = receive(&last)?;
    let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    eprintln!("{host:13} idle  {cpu:.3} ms/s  {:.1} MiB", mib(all));
    Ok(Idle { host, cpu, memory: [mib(all), mib(anonymous)] })
}
