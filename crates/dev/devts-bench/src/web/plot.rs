//! Plots the ratio of each workload as a horizontal bar that starts at 1. The scale is logarithmic, because
//! the ratios span several orders of magnitude.

use super::report::{Row, Unit};
use crate::plot::{COLOURS, WIDTH};
use crate::rounds::Spread;
use std::fmt::Write;

/// The horizontal bounds of the plot area. The workloads are named to its left, and the baselines to its
/// right.
const LEFT: f64 = 250.0;
const RIGHT: f64 = 570.0;
const ROW_HEIGHT: f64 = 22.0;
/// The space for a panel's title above its rows, and for its axis below them.
const ABOVE: f64 = 36.0;
const BELOW: f64 = 26.0;

/// Draws two panels: throughput, and memory and time.
pub(super) fn svg(rows: &[Row]) -> String {
    let mut out = String::new();
    write_all(&mut out, rows).expect("writing to a string cannot fail");
    out
}

fn write_all(out: &mut String, rows: &[Row]) -> std::fmt::Result {
    // With very few sessions, a process may not grow at all. Such a ratio has no logarithm.
    let rows = rows.iter().filter(|row| row.ratio().median.is_normal());
    let (rates, costs): (Vec<&Row>, Vec<&Row>) = rows.partition(|row| row.unit == Unit::PerSecond);
    let height = panel_height(&rates) + panel_height(&costs);
    writeln!(
        out,
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="12">"#
    )?;
    writeln!(out, r#"<rect width="{WIDTH}" height="{height}" fill="white"/>"#)?;
    panel(out, 0.0, "Throughput of devts over the baseline (higher is better)", &rates)?;
    let cost = if costs.iter().any(|row| row.unit == Unit::Bytes) { "Memory and time" } else { "Latency" };
    let title = format!("{cost} of devts over the baseline (lower is better)");
    panel(out, panel_height(&rates), &title, &costs)?;
    writeln!(out, "</svg>")
}

fn panel_height(rows: &[&Row]) -> f64 {
    if rows.is_empty() { 0.0 } else { ABOVE + ROW_HEIGHT * rows.len() as f64 + BELOW }
}

/// A logarithmic axis from one power of ten to another.
#[derive(Clone, Copy)]
struct Axis {
    min_exponent: i32,
    max_exponent: i32,
}

impl Axis {
    /// Returns an axis that covers all rounds, and at least 0.1 to 10.
    fn covering(rows: &[&Row]) -> Axis {
        let least = rows.iter().map(|row| row.ratio().least).fold(0.1, f64::min);
        let most = rows.iter().map(|row| row.ratio().most).fold(10.0, f64::max);
        Axis { min_exponent: least.log10().floor() as i32, max_exponent: most.log10().ceil() as i32 }
    }

    fn x(self, ratio: f64) -> f64 {
        let decades = f64::from(self.max_exponent - self.min_exponent);
        LEFT + (RIGHT - LEFT) * (ratio.log10() - f64::from(self.min_exponent)) / decades
    }
}

fn panel(out: &mut String, down: f64, title: &str, rows: &[&Row]) -> std::fmt::Result {
    if rows.is_empty() {
        return Ok(());
    }
    let axis = Axis::covering(rows);
    let base = panel_height(rows) - BELOW;
    writeln!(out, r#"<g transform="translate(0 {down})"><text x="8" y="22" font-size="14">{title}</text>"#)?;
    for exponent in axis.min_exponent..=axis.max_exponent {
        let ratio = 10_f64.powi(exponent);
        let x = axis.x(ratio);
        writeln!(out, r##"<path d="M{x:.1} {ABOVE}V{base}" stroke="#ddd"/>"##)?;
        writeln!(out, r#"<text x="{x:.1}" y="{}" text-anchor="middle">{ratio}</text>"#, base + 16.0)?;
    }
    for (index, row) in rows.iter().enumerate() {
        bar(out, row, axis, ABOVE + ROW_HEIGHT * (index as f64 + 0.5))?;
    }
    let one = axis.x(1.0);
    writeln!(out, r##"<path d="M{one:.1} {ABOVE}V{base}" stroke="#222" stroke-dasharray="4 3"/>"##)?;
    writeln!(out, r##"<path d="M{LEFT} {base}H{RIGHT}" stroke="#222"/></g>"##)
}

fn bar(out: &mut String, row: &Row, axis: Axis, y: f64) -> std::fmt::Result {
    let Spread { median, least, most } = row.ratio();
    let is_better = (median >= 1.0) == (row.unit == Unit::PerSecond);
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
