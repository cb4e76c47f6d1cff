//! The command line: what to measure, and how often.

use crate::Result;
use crate::child::Way;
use crate::host::Host;
use crate::pair::Load;
use std::path::PathBuf;
use std::time::Duration;

pub(crate) const HELP: &str = "\
devts-bench: devts against plain framed TCP, as processes on loopback

  --quick         two short pairs a host and size instead of five
  --pairs N       so many pairs (raw, devts) a host and size
  --patience S    wait so many seconds in all for a quiet machine; 600, or 0 if quick
  --host NAME     this host only: tokio-multi, tokio-current or smol
  --size BYTES    this size only: 16, 256, 4096 or 65536
  --fan N,N       one emitter to so many receivers, 16 and 4096 bytes; 3,15, and 0 leaves it out
  --events N      so many one-way events a run, at each size
  --echoes N      so many requests a run, at each size
  --idle S        how many seconds the idle cluster is watched; 0 leaves it out
  --unpinned      leave it to the system which core runs which process
  --tls           devts with TLS (\"devts\") against devts without (\"raw\")
  --svg PATH      also draw the ratios

devts-bench disk DIRECTORY: a replicated map that keeps its entries there, beside the disk's own rate of syncs
devts-bench store DIRECTORY: three nodes that agree by majority, beside etcd if that program is installed
devts-bench state DIRECTORY [MIB]: the same with a state of 1024 MiB, while it is stored and a disk is replaced";

/// The measured encoded sizes of events.
pub(crate) const SIZES: [usize; 4] = [16, 256, 4096, 65536];

/// The sizes that are also measured with several receivers.
const FAN_SIZES: [usize; 2] = [16, 4096];

/// The options of a run.
#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) quick: bool,
    pub(crate) pairs: usize,
    /// The total time to wait for a quiet machine, and to repeat disturbed pairs.
    pub(crate) patience: Duration,
    pub(crate) hosts: Vec<Host>,
    sizes: Vec<usize>,
    /// The measured numbers of receivers, besides one.
    fans: Vec<usize>,
    pinned: bool,
    pub(crate) idle: Duration,
    pub(crate) svg: Option<PathBuf>,
    /// The compared transports.
    pub(crate) ways: [Way; 2],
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
            patience: Duration::from_secs(if quick { 0 } else { 600 }),
            hosts: Host::ALL.to_vec(),
            sizes: SIZES.to_vec(),
            fans: vec![3, 15],
            pinned: true,
            idle: Duration::from_secs(if quick { 3 } else { 10 }),
            svg: None,
            ways: [Way::Raw, Way::Devts],
            events: None,
            echoes: None,
        };
        let mut rest = arguments.iter();
        while let Some(flag) = rest.next() {
            match flag.as_str() {
                "--quick" => {}
                "--unpinned" => options.pinned = false,
                "--tls" => options.ways = [Way::Devts, Way::Secured],
                #[cfg(feature = "zenoh")]
                "--zenoh" => (options.ways, options.fans) = ([Way::Zenoh, Way::Devts], Vec::new()),
                #[cfg(not(feature = "zenoh"))]
                "--zenoh" => return Err("--zenoh needs a build with `--features zenoh`".into()),
                "--help" | "-h" => return Ok(None),
                _ => options
                    .set(flag, rest.next().ok_or_else(|| format!("{flag} takes a value, see --help"))?)?,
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
            "--patience" => self.patience = Duration::from_secs(value.parse()?),
            "--events" => self.events = Some(value.parse()?),
            "--echoes" => self.echoes = Some(value.parse()?),
            "--idle" => self.idle = Duration::from_secs(value.parse()?),
            "--svg" => self.svg = Some(value.into()),
            _ => return Err(format!("no option {flag}, see --help").into()),
        }
        Ok(())
    }

    /// The loads with one receiver.
    pub(crate) fn pair_loads(&self) -> Vec<Load> {
        let (echoes, pinned) = (self.echoes(), self.pinned);
        let load = |&size| Load { receivers: 1, size, events: self.events(size), echoes, pinned };
        self.sizes.iter().map(load).collect()
    }

    /// The loads with several receivers. Together they handle as many events as a single one.
    pub(crate) fn fan_loads(&self) -> Vec<Load> {
        let sizes = || self.sizes.iter().filter(|size| FAN_SIZES.contains(size));
        let load = |receivers: usize, size: usize| {
            let events = self.events(size).div_ceil(receivers as u64);
            Load { receivers, size, events, echoes: 0, pinned: self.pinned }
        };
        self.fans.iter().flat_map(|&receivers| sizes().map(move |&size| load(receivers, size))).collect()
    }

    /// The number of events in a run. Plain TCP needs about half a second for them.
    fn events(&self, size: usize) -> u64 {
        let whole = match size {
            0..=64 => 16_000_000,
            65..=1024 => 3_000_000,
            1025..=8192 => 400_000,
            _ => 30_000,
        };
        self.events.unwrap_or(if self.quick { whole / 4 } else { whole })
    }

    /// The number of requests in a run.
    fn echoes(&self) -> u64 {
        self.echoes.unwrap_or(if self.quick { 2_000 } else { 10_000 })
    }
}

fn size(text: &str) -> Result<usize> {
    let size = text.parse()?;
    if SIZES.contains(&size) { Ok(size) } else { Err(format!("sizes are {SIZES:?}").into()) }
}

/// Parses a list such as `3,15`. `0` means none.
fn fans(text: &str) -> Result<Vec<usize>> {
    let counts = text.split(',').map(str::parse).collect::<Result<Vec<usize>, _>>()?;
    Ok(counts.into_iter().filter(|count| *count > 0).collect())
}
