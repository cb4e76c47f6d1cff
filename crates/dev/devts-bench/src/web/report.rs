//! Collects the results, and formats them as a Markdown table with notes on what each side guarantees.

use crate::rounds::Spread;
use crate::table::thousands;
use devts_harness::chart::{self, Better, Ratios};
use std::fmt;

/// What a row measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    PerSecond,
    Bytes,
    Microseconds,
}

impl Unit {
    pub(super) fn format(self, value: f64) -> String {
        let symbol = match self {
            Unit::PerSecond => "/s",
            Unit::Bytes => "B",
            Unit::Microseconds => "µs",
        };
        format!("{} {symbol}", thousands(value))
    }
}

/// The results of one round.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pair {
    pub(super) devts: f64,
    pub(super) baseline: f64,
}

/// The results of one workload.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) workload: String,
    /// The name of what devts is compared with.
    pub(super) baseline: &'static str,
    pub(super) unit: Unit,
    pub(super) pairs: Vec<Pair>,
}

impl Row {
    pub(super) fn new(workload: impl Into<String>, baseline: &'static str, unit: Unit) -> Row {
        Row { workload: workload.into(), baseline, unit, pairs: Vec::new() }
    }

    /// Adds the results of a round, and prints them as a progress line.
    pub(super) fn push(&mut self, pair: Pair) {
        self.pairs.push(pair);
        let devts = self.unit.format(pair.devts);
        let baseline = self.unit.format(pair.baseline);
        eprintln!(
            "{}, round {}: devts {devts}, {} {baseline}",
            self.workload,
            self.pairs.len(),
            self.baseline
        );
    }

    /// Divides within each round, because the speed of the machine drifts between rounds.
    pub(super) fn ratio(&self) -> Spread {
        Spread::of(self.pairs.iter().map(|pair| pair.devts / pair.baseline))
    }

    pub(super) fn median(&self, side: fn(&Pair) -> f64) -> String {
        self.unit.format(Spread::of(self.pairs.iter().map(side)).median)
    }
}

/// Draws the ratios of the rows, with a chart for each unit.
pub(super) fn plot(rows: &[Row]) -> String {
    let bars = |unit| {
        let rows = rows.iter().filter(move |row| row.unit == unit);
        rows.map(|row| row.ratio().bar(row.workload.clone(), row.baseline))
    };
    chart::svg(&[
        Ratios::new("Throughput", Better::Higher, bars(Unit::PerSecond)),
        Ratios::new("Latency", Better::Lower, bars(Unit::Microseconds)),
        Ratios::new("Memory", Better::Lower, bars(Unit::Bytes)),
    ])
}

/// The results of a run.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) rows: Vec<Row>,
    /// How the two sides differ.
    pub(super) notes: Vec<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| workload | devts | baseline | | devts / baseline | min - max |")?;
        writeln!(f, "|---|---:|---|---:|---:|---:|")?;
        for row in &self.rows {
            let Spread { median, least, most } = row.ratio();
            writeln!(
                f,
                "| {} | {} | {} | {} | **{median:.2}** | {least:.2} - {most:.2} |",
                row.workload,
                row.median(|pair| pair.devts),
                row.baseline,
                row.median(|pair| pair.baseline),
            )?;
        }
        writeln!(f)?;
        self.notes.iter().try_for_each(|note| writeln!(f, "- {note}"))
    }
}
