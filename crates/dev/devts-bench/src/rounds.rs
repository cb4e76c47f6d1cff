//! Runs all measurements and computes their statistics. Plain TCP and devts runs alternate, so that
//! background load affects both equally.

use crate::Result;
use crate::child::{self, Role, Transport};
use crate::host::Host;
use crate::lines::receive;
use crate::options::Options;
use crate::others::{Others, QUIET, wait};
use crate::pair::{Load, Sample};
use devts_harness::Child;
use devts_harness::chart::Ratio;
use std::fmt;
use std::time::{Duration, Instant};

/// A sample of plain TCP and the devts sample taken right after it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pair {
    pub(crate) samples: [Sample; 2],
    /// The higher background load of the two samples, in cores.
    pub(crate) others: f64,
}

/// All pairs for one runtime, size and number of receivers.
#[derive(Debug)]
pub(crate) struct Cell {
    pub(crate) host: Host,
    pub(crate) receivers: usize,
    pub(crate) size: usize,
    pub(crate) pairs: Vec<Pair>,
}

/// The median, minimum and maximum.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) least: f64,
    pub(crate) most: f64,
}

impl Spread {
    pub(crate) fn of(values: impl Iterator<Item = f64>) -> Spread {
        let mut sorted: Vec<f64> = values.collect();
        sorted.sort_by(f64::total_cmp);
        let at = |index: usize| sorted.get(index).copied().unwrap_or(f64::NAN);
        let low = sorted.len().saturating_sub(1) / 2;
        let high = sorted.len() / 2;
        let median = (at(low) + at(high)) / 2.0;
        Spread { median, least: at(0), most: at(sorted.len().saturating_sub(1)) }
    }

    /// Returns the bar of a chart for a spread of ratios.
    pub(crate) fn bar(self, workload: String, baseline: &'static str) -> Ratio {
        Ratio { workload, baseline, median: self.median, range: [self.least, self.most] }
    }
}

/// Formats the devts result and its ratio to plain TCP as a progress line.
impl fmt::Display for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Pair { samples: [raw, devts], others } = self;
        write!(f, "events x{:.2} ({:.0}/s)  ", devts.events / raw.events, devts.events)?;
        if devts.echo[0] > 0.0 {
            write!(f, "echo x{:.2} ({:.1} us)  ", devts.echo[0] / raw.echo[0], devts.echo[0])?;
        }
        if devts.echoes > 0.0 {
            write!(f, "many x{:.2} ({:.0}/s)  ", devts.echoes / raw.echoes, devts.echoes)?;
        }
        write!(f, "others {others:.2}")
    }
}

impl Cell {
    /// Returns the medians of a metric for plain TCP and for devts.
    pub(crate) fn medians(&self, what: impl Fn(&Sample) -> f64) -> [f64; 2] {
        [0, 1]
            .map(|transport| Spread::of(self.pairs.iter().map(|pair| what(&pair.samples[transport]))).median)
    }

    /// Returns the spread of the per-pair ratios of devts to plain TCP.
    pub(crate) fn ratio(&self, what: impl Fn(&Sample) -> f64) -> Spread {
        Spread::of(self.pairs.iter().map(|Pair { samples: [raw, devts], .. }| what(devts) / what(raw)))
    }

    /// Returns the highest background load of any pair, in cores.
    pub(crate) fn others(&self) -> f64 {
        self.pairs.iter().map(|pair| pair.others).fold(0.0, f64::max)
    }
}

/// Measures each workload on each runtime. Time spent waiting for an idle machine is subtracted from
/// `wait_budget`.
pub(crate) fn run(options: &Options, loads: &[Load], wait_budget: &mut Duration) -> Result<Vec<Cell>> {
    let mut cells = Vec::new();
    for &host in &options.hosts {
        for &load in loads {
            cells.push(cell(host, load, options, wait_budget)?);
        }
    }
    Ok(cells)
}

fn cell(host: Host, load: Load, options: &Options, wait_budget: &mut Duration) -> Result<Cell> {
    let Load { receivers, size, .. } = load;
    let mut pairs = Vec::new();
    let count = options.pairs;
    for number in 1..=count {
        let pair = quiet_pair(host, load, options.transports, wait_budget)?;
        eprintln!("{host:13} {size:>5} B to {receivers:<2}  {number}/{count}  {pair}");
        pairs.push(pair);
    }
    Ok(Cell { host, receivers, size, pairs })
}

/// Measures a pair, retrying until the machine is idle. If `wait_budget` runs out, returns the attempt with
/// the lowest background load.
fn quiet_pair(
    host: Host,
    load: Load,
    transports: [Transport; 2],
    wait_budget: &mut Duration,
) -> Result<Pair> {
    wait(wait_budget);
    let mut start = Instant::now();
    let mut best = pair(host, load, transports)?;
    while best.others > QUIET && !wait_budget.is_zero() {
        *wait_budget = wait_budget.saturating_sub(start.elapsed());
        wait(wait_budget);
        start = Instant::now();
        let next = pair(host, load, transports)?;
        best = if next.others < best.others { next } else { best };
    }
    Ok(best)
}

fn pair(host: Host, load: Load, [one, other]: [Transport; 2]) -> Result<Pair> {
    let (raw, others) = sample(host, one, load)?;
    let (devts, more) = sample(host, other, load)?;
    Ok(Pair { samples: [raw, devts], others: others.max(more) })
}

/// Runs an emitter and its receivers. Returns the sample and the background load during the run, in cores.
fn sample(host: Host, transport: Transport, load: Load) -> Result<(Sample, f64)> {
    let others = Others::start();
    let Load { size, pinned, .. } = load;
    let start = |number, port| child::start(host, Role::Receive { transport, size, number, port, pinned });
    let mut processes = vec![start(0, None)?];
    let mut ports = vec![receive(&processes[0])?];
    for number in 1..load.receivers {
        processes.push(start(number, Some(ports[0]))?);
    }
    for process in &processes[1..] {
        ports.push(receive(process)?);
    }
    let emitter = child::start(host, Role::Emit { transport, ports, load })?;
    let sample = receive(&emitter)?;
    processes.push(emitter);
    let ours: Vec<u32> = processes.iter().map(Child::id).collect();
    Ok((sample, others.read(&ours)))
}

#[cfg(test)]
mod tests {
    use super::Spread;

    #[test]
    fn spread_reports_median_minimum_and_maximum() {
        let odd = Spread::of([3.0, 1.0, 2.0].into_iter());
        assert_eq!(odd, Spread { median: 2.0, least: 1.0, most: 3.0 });
        assert_eq!(Spread::of([4.0, 1.0].into_iter()).median, 2.5);
    }
}
