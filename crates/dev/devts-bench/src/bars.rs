//! Defines the performance targets and checks the results against them.

use crate::idle::Idle;
use crate::meter::COUNTS_ALLOCATIONS;
use crate::pair::{IN_FLIGHT, MAX_IN_FLIGHT};
use crate::rounds::Cell;

/// A performance target and the measured result.
#[derive(Debug)]
pub(crate) struct Bar {
    pub(crate) what: String,
    pub(crate) target: &'static str,
    pub(crate) measured: String,
    pub(crate) holds: bool,
}

/// Returns the number of extra allocations per event that can be attributed to per-batch work. A batch holds
/// thousands of 16 B events, or sixteen 4 KiB events.
fn no_allocation(size: usize) -> f64 {
    if size == 16 { 0.01 } else { 0.5 }
}

/// Evaluates all targets.
pub(crate) fn bars(cells: &[Cell], fans: &[Cell], idle: &[Idle]) -> Vec<Bar> {
    let mut bars = Vec::new();
    bars.extend(cells.iter().map(one_way));
    bars.extend(fans.iter().map(fan));
    bars.extend(cells.iter().map(echo));
    bars.extend(cells.iter().filter(|cell| cell.size <= MAX_IN_FLIGHT).map(echo_many));
    if COUNTS_ALLOCATIONS {
        bars.extend(cells.iter().map(allocations));
    }
    bars.extend(idle.iter().flat_map(idles));
    bars
}

fn one_way(cell: &Cell) -> Bar {
    let (target, least) = match cell.size {
        16 => ("≥ 0.7 × raw events/s", 0.7),
        256 => ("≥ 0.8 × raw events/s", 0.8),
        _ => ("≥ 0.75 × raw events/s", 0.75),
    };
    let ratio = cell.ratio(|sample| sample.events).median;
    bar(format!("one way, {} B, {}", cell.size, cell.host), target, format!("{ratio:.2}"), ratio >= least)
}

fn fan(cell: &Cell) -> Bar {
    let ratio = cell.ratio(|sample| sample.events).median;
    let Cell { host, receivers, size, .. } = cell;
    bar(
        format!("to {receivers} receivers, {size} B, {host}"),
        "≥ 0.5 × raw events/s",
        format!("{ratio:.2}"),
        ratio >= 0.5,
    )
}

fn echo(cell: &Cell) -> Bar {
    let ratio = cell.ratio(|sample| sample.echo[0]).median;
    bar(
        format!("echo p50, {} B, {}", cell.size, cell.host),
        "≤ 1.5 × raw",
        format!("{ratio:.2}"),
        ratio <= 1.5,
    )
}

fn echo_many(cell: &Cell) -> Bar {
    let ratio = cell.ratio(|sample| sample.echoes).median;
    let what = format!("{IN_FLIGHT} requests at a time, {} B, {}", cell.size, cell.host);
    bar(what, "≥ 0.65 × raw calls/s", format!("{ratio:.2}"), ratio >= 0.65)
}

fn allocations(cell: &Cell) -> Bar {
    // Events larger than 16 B own their body, which costs one allocation at each end even without devts.
    // Subtract the baseline's allocations to exclude it.
    let extra = [0, 1].map(|end| {
        let [raw, devts] = cell.medians(|sample| sample.allocations[end]);
        (devts - raw).max(0.0)
    });
    let extra = extra[0] + extra[1];
    let what = format!("allocations, {} B, {}", cell.size, cell.host);
    bar(
        what,
        "none per event beyond the event type's own",
        format!("{extra:.4}"),
        extra <= no_allocation(cell.size),
    )
}

fn idles(idle: &Idle) -> [Bar; 2] {
    let Idle { host, cpu, memory } = idle;
    [
        bar(format!("idle of 9, {host}"), "≤ 1 ms CPU per second", format!("{cpu:.2}"), *cpu <= 1.0),
        bar(format!("idle of 9, {host}"), "≤ 8 MiB in RAM", format!("{:.1}", memory[0]), memory[0] <= 8.0),
    ]
}

fn bar(what: String, target: &'static str, measured: String, holds: bool) -> Bar {
    Bar { what, target, measured, holds }
}
