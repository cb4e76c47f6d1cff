//! Parses the command line.

use crate::Result;
use crate::child::Transport;
use crate::host::Host;
use crate::pair::Load;
use std::path::PathBuf;
use std::time::Duration;

pub(crate) const HELP: &str = "\
devts-bench: compares devts with plain framed TCP, using processes on loopback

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
--svg PATH      also plot the ratios

devts-bench channels [RUNTIME [ROUNDS [SECONDS]]]: measures channels, and requests beside them, on four links
devts-bench disk DIRECTORY: measures a persistent Kv, along with the disk's raw fsync rate
devts-bench store DIRECTORY [ROUNDS] [commits|reads|waits|waiters]: measures a three-node Store against its limits
devts-bench queue DIRECTORY [JOBS]: measures a job queue of three processes (default: 30000 jobs per round)
devts-bench state DIRECTORY [MIB [ROW_BYTES]]: measures a large Store (default: 1024 MiB in rows of 1024 bytes) during checkpoints and disk loss
devts-bench compaction DIRECTORY [OPTION..]: measures a Machine with a large map of structs at full load, and has its own --help

These need no release build, and each has its own --help:
devts-bench overload: offers three processes more calls than they can serve
devts-bench slow-nodes: slows down one of the three voters of a store

These need `--features redis`, and each has its own --help:
devts-bench http: compares an axum service on `Services` with the same service on Redis
devts-bench restart: restarts the three instances of that service under load, and fails if a request fails
devts-bench traffic: counts the bytes per login and the gossip, by number of instances
devts-bench web: compares `Kv`, rate limits and jobs with Redis, without HTTP and encryption";

/// The encoded event sizes to measure.
pub(crate) const SIZES: [usize; 4] = [16, 256, 4096, 65536];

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
    /// Parses the arguments. Returns `None` for `--help`.
    pub(crate) fn parse(arguments: &[String]) -> Result<Option<Options>> {
        let quick = arguments.iter().any(|argument| argument == "--quick");
        let mut options = Options {
            quick,
            pairs: if quick { 2 } else { 5 },
            wait_budget: Duration::from_secs(if quick { 0 } else { 600 }),
            hosts: Host::ALL.to_vec(),
            sizes: SIZES.to_vec(),
            fans: vec![3, 15],
            pinned: true,
            idle: Duration::from_secs(if quick { 3 } else { 10 }),
            svg: None,
            transports: [Transport::Raw, Transport::Devts],
            events: None,
            echoes: None,
        };
        let mut rest = arguments.iter();
        while let Some(flag) = rest.next() {
            match flag.as_str() {
                "--quick" => {}
                "--unpinned" => options.pinned = false,
                "--tls" => options.transports = [Transport::Devts, Transport::Secured],
                "--help" | "-h" => return Ok(None),
                _ => options
                    .set(flag, rest.next().ok_or_else(|| format!("{flag} requires a value, see --help"))?)?,
            }
        }
        Ok(Some(options))
    }

    fn set(&mut self, flag: &str, value: &str) -> Result {
        match flag {
            "--pairs" => self.pairs = value.parse::<usize>()?.max(1),
            "--host" => self.hosts = vec![value.parse()?],
            "--size" => self.sizes = vec![size(value)?],
            "--fan" => self.fans = fans(value)?,
            "--patience" => self.wait_budget = Duration::from_secs(value.parse()?),
            "--events" => self.events = Some(value.parse()?),
            "--echoes" => self.echoes = Some(value.parse()?),
            "--idle" => self.idle = Duration::from_secs(value.parse()?),
            "--svg" => self.svg = Some(value.into()),
            _ => return Err(format!("unknown option {flag}, see --help").into()),
        }
        Ok(())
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

fn size(text: &str) -> Result<usize> {
    let size = text.parse()?;
    if SIZES.contains(&size) {
        Ok(size)
    } else {
        Err(format!("unsupported size {size}: expected one of {SIZES:?}").into())
    }
}

/// Parses a list such as `3,15`. `0` means none.
fn fans(text: &str) -> Result<Vec<usize>> {
    let counts = text.split(',').map(str::parse).collect::<Result<Vec<usize>, _>>()?;
    Ok(counts.into_iter().filter(|count| *count > 0).collect())
}
