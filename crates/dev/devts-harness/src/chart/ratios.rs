//! Ratios, as horizontal bars that start at 1. The scale is logarithmic, so that a half and a double are
//! equally long.

use super::{COLOURS, Panel};
use std::fmt::{Result, Write};

/// The horizontal bounds of the plot area. The workloads are named to its left, and the baselines to its
/// right.
const LEFT: f64 = 250.0;
const RIGHT: f64 = 570.0;
const ROW_HEIGHT: f64 = 22.0;
/// The space for a panel's title above its rows, and for its axis below them.
const ABOVE: f64 = 36.0;
const BELOW: f64 = 26.0;

/// One bar.
pub struct Ratio {
    /// The label on the left.
    pub workload: String,
    /// The label on the right.
    pub baseline: &'static str,
    /// The end of the bar.
    pub median: f64,
    /// The least and the greatest ratio of all rounds, which a line connects.
    pub range: [f64; 2],
}

/// Which ratios favour devts. It decides the colour of a bar.
#[derive(Clone, Copy, PartialEq)]
pub enum Better {
    /// Those above 1.
    Higher,
    /// Those below 1.
    Lower,
}

/// A chart of ratios.
pub struct Ratios {
    what: &'static str,
    better: Better,
    rows: Vec<Ratio>,
}

impl Ratios {
    /// Compares `what`, such as "Latency". Ratios that have no logarithm are left out.
    pub fn new(what: &'static str, better: Better, rows: impl IntoIterator<Item = Ratio>) -> Ratios {
        let rows = rows.into_iter().filter(|row| row.range.iter().all(|ratio| ratio.is_normal())).collect();
        Ratios { what, better, rows }
    }
}

/// A logarithmic axis from one power of ten to another.
#[derive(Clone, Copy)]
struct Axis {
    min_exponent: i32,
    max_exponent: i32,
}

impl Axis {
    /// Returns an axis that covers all rounds, and at least 0.1 to 10.
    fn covering(rows: &[Ratio]) -> Axis {
        let least = rows.iter().map(|row| row.range[0]).fold(0.1, f64::min);
        let most = rows.iter().map(|row| row.range[1]).fold(10.0, f64::max);
        Axis { min_exponent: least.log10().floor() as i32, max_exponent: most.log10().ceil() as i32 }
    }

    fn x(self, ratio: f64) -> f64 {
        let decades = f64::from(self.max_exponent - self.min_exponent);
        LEFT + (RIGHT - LEFT) * (ratio.log10() - f64::from(self.min_exponent)) / decades
    }
}

impl Panel for Ratios {
    fn height(&self) -> f64 {
        if self.rows.is_empty() { 0.0 } else { ABOVE + ROW_HEIGHT * self.rows.len() as f64 + BELOW }
    }

    fn write(&self, out: &mut String) -> Result {
        if self.rows.is_empty() {
            return Ok(());
        }
        let axis = Axis::covering(&self.rows);
        let base = self.height() - BELOW;
        let better = if self.better == Better::Higher { "higher" } else { "lower" };
        let title = format!("{} of devts over the baseline ({better} is better)", self.what);
        writeln!(out, r#"<text x="8" y="22" font-size="14">{title}</text>"#)?;
        for exponent in axis.min_exponent..=axis.max_exponent {
            let ratio = 10_f64.powi(exponent);
            let x = axis.x(ratio);
            writeln!(out, r##"<path d="M{x:.1} {ABOVE}V{base}" stroke="#ddd"/>"##)?;
            writeln!(out, r#"<text x="{x:.1}" y="{}" text-anchor="middle">{ratio}</text>"#, base + 16.0)?;
        }
        for (index, row) in self.rows.iter().enumerate() {
            bar(out, row, self.better, axis, ABOVE + ROW_HEIGHT * (index as f64 + 0.5))?;
        }
        let one = axis.x(1.0);
        writeln!(out, r##"<path d="M{one:.1} {ABOVE}V{base}" stroke="#222" stroke-dasharray="4 3"/>"##)?;
        writeln!(out, r##"<path d="M{LEFT} {base}H{RIGHT}" stroke="#222"/>"##)
    }
}

fn bar(out: &mut String, row: &Ratio, better: Better, axis: Axis, y: f64) -> Result {
    let Ratio { median, range: [least, most], .. } = *row;
    let is_better = (median >= 1.0) == (better == Better::Higher);
    let colour = if is_better { COLOURS[0] } else { COLOURS[1] };
    let left = axis.x(median.min(1.0));
    let width = axis.x(median.max(1.0)) - left;
    writeln!(out, r#"<rect x="{left:.1}" y="{}" width="{width:.1}" height="16" fill="{colour}"/>"#, y - 8.0)?;
    writeln!(out, r##"<path d="M{:.1} {y}H{:.1}" stroke="#222"/>"##, axis.x(least), axis.x(most))?;
    let y = y + 4.0;
    let decimals = if median < 10.0 { 2 } else { 0 };
    writeln!(out, r#"<text x="{}" y="{y}" text-anchor="end">{}</text>"#, LEFT - 8.0, row.workload)?;
    writeln!(out, r#"<text x="{}" y="{y}" text-anchor="end">{median:.decimals$} ×</text>"#, RIGHT + 50.0)?;
    writeln!(out, r#"<text x="{}" y="{y}">{}</text>"#, RIGHT + 56.0, row.baseline)
}
