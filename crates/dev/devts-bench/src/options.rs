//! The options of the benchmark of events and requests.

use crate::Result;
use crate::child::Transport;
use crate::flags::Flags;
use crate::host::Host;
use crate::pair::Load;
use std::path::PathBuf;
use std::time::Duration;

pub(crate) const HELP: &str = "\
compares devts with plain framed TCP, using processes on loopback

--quick         run two short pairs per runtime and size instead of five
--pairs N       number of pairs of runs (raw, devts) per runtime and size
--patience S    total seconds to wait for the machine to be idle [default: 600, or 0 with --quick]
--host NAME     measure only this runtime: tokio-multi, tokio-current or smol
--size BYTES    measure only this event size: 16, 256, 4096 or 65536
--fan N,N       receiver counts for the fan-out runs at 16 and 4096 bytes; 0 skips them [default: 3,15]
--events N      number of one-way events per run, for every size
--echoes N      number of requests per run, for every size
--idle S        seconds to measure the idle cluster; 0 skips it
--unpinned      do not pin processes to cores
--tls           compare devts with TLS (\"devts\") against devts without TLS (\"raw\")
--svg PATH      also plot the ratios";

/// The encoded event sizes to measure.
const SIZES: [usize; 4] = [16, 256, 4096, 65536];

/// The sizes that are also measured with several receivers.
const FAN_SIZES: [usize; 2] = [16, 4096];

/// The options of a run.
#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) quick: bool,
    pub(crate) pairs: usize,
    /// The total time budget for waiting until the machine is idle and for repeating disturbed runs.
    pub(crate) wait_budget: Duration,
    pub(crate) hosts: Vec<Host>,
    sizes: Vec<usize>,
    /// The receiver counts for the fan-out measurements.
    fans: Vec<usize>,
    pinned: bool,
    pub(crate) idle: Duration,
    pub(crate) svg: Option<PathBuf>,
    /// The two transports to compare.
    pub(crate) transports: [Transport; 2],
    events: Option<u64>,
    echoes: Option<u64>,
}

impl Options {
    pub(crate) fn read(flags: &Flags) -> Result<Options> {
        let quick = flags.has("--quick");
        let sizes = match flags.get("--size")? {
            None => SIZES.into(),
            Some(size) if SIZES.contains(&size) => vec![size],
            Some(size) => return Err(format!("unsupported size {size}: expected one of {SIZES:?}").into()),
        };
        Ok(Options {
            quick,
            pairs: flags.get("--pairs")?.unwrap_or(if quick { 2 } else { 5 }).max(1),
            wait_budget: Duration::from_secs(flags.get("--patience")?.unwrap_or(if quick { 0 } else { 600 })),
            hosts: flags.get("--host")?.map_or(Host::ALL.into(), |host| vec![host]),
            sizes,
            fans: flags.list("--fan", "3,15")?.into_iter().filter(|count| *count > 0).collect(),
            pinned: !flags.has("--unpinned"),
            idle: Duration::from_secs(flags.get("--idle")?.unwrap_or(if quick { 3 } else { 10 })),
            svg: flags.get("--svg")?,
            transports: match flags.has("--tls") {
                true => [Transport::Devts, Transport::Secured],
                false => [Transport::Raw, Transport::Devts],
            },
            events: flags.get("--events")?,
            echoes: flags.get("--echoes")?,
        })
    }

    /// Returns the workloads with a single receiver.
    pub(crate) fn pair_loads(&self) -> Vec<Load> {
        let echoes = self.echoes();
        let pinned = self.pinned;
        let load = |&size| Load { receivers: 1, size, events: self.events(size), echoes, pinned };
        self.sizes.iter().map(load).collect()
    }

    /// Returns the fan-out workloads. Each has the same total number of deliveries as the single-receiver
    /// workload.
    pub(crate) fn fan_loads(&self) -> Vec<Load> {
        let sizes = || self.sizes.iter().filter(|size| FAN_SIZES.contains(size));
        let load = |receivers: usize, size: usize| {
            let events = self.events(size).div_ceil(receivers as u64);
            Load { receivers, size, events, echoes: 0, pinned: self.pinned }
        };
        self.fans.iter().flat_map(|&receivers| sizes().map(move |&size| load(receivers, size))).collect()
    }

    /// Returns the number of events per run, chosen so that plain TCP takes about half a second.
    fn events(&self, size: usize) -> u64 {
        let whole = match size {
            0..=64 => 16_000_000,
            65..=1024 => 3_000_000,
            1025..=8192 => 400_000,
            _ => 30_000,
        };
        self.events.unwrap_or(if self.quick { whole / 4 } else { whole })
    }

    /// Returns the number of requests per run.
    fn echoes(&self) -> u64 {
        self.echoes.unwrap_or(if self.quick { 2_000 } else { 10_000 })
    }
}
