//! Measures the latency and overhead of broadcasts in virtual time: in large clusters, with crashes, and with
//! slow nodes and links.
//!
//! ```text
//! cargo run --release -p devts-bench --example delivery                     200 nodes
//! cargo run --release -p devts-bench --example delivery -- 32 64 200 1000   these sizes; 1 000 is slow
//! cargo run --release -p devts-bench --example delivery -- 32 64 200 svg    also writes delivery.svg
//! ```

#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "this program reports its results on the terminal"
)]

mod beside;
mod large;

use beside::{BULK, RATE};
use devts::Result;
use devts_harness::chart::{self, Lines, Scale, Series};
use large::{EMITTERS, Large};
use std::time::Duration;

/// The minimum cluster size. The cluster needs nodes besides the emitters, because some are killed.
const LEAST: usize = 32;

fn main() -> Result {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (words, sizes): (Vec<_>, Vec<_>) = arguments.iter().partition(|argument| *argument == "svg");
    let mut sizes =
        sizes.into_iter().map(|size| size.parse()).collect::<std::result::Result<Vec<usize>, _>>()?;
    if sizes.is_empty() {
        sizes.push(200);
    }
    println!("| {EMITTERS} nodes emit twice per second, 1 ms links | measured |");
    println!("|---|---|");
    let mut measured = Vec::new();
    for size in sizes {
        let large = large::measure(size.max(LEAST))?;
        tell(&large);
        measured.push(large);
    }
    trouble()?;
    if !words.is_empty() {
        std::fs::write("delivery.svg", picture(&measured))?;
    }
    Ok(())
}

fn tell(large: &Large) {
    let nodes = large.nodes;
    println!("| {nodes} nodes: copies of each event received per node | {:.3} |", large.copies);
    println!("| {nodes} nodes: hops from an emitter to the farthest node | {} |", large.depth);
    println!("| {nodes} nodes: p99 latency to the last node | {:?} |", large.last);
    println!(
        "| {nodes} nodes: p99 latency to the last node, with 1 % killed per minute | {:?} |",
        large.last_beside_deaths
    );
    println!("| {nodes} nodes: missed events, duplicates and gaps at surviving nodes | {} |", large.wrong);
}

fn trouble() -> Result {
    eprintln!("measuring {RATE} events per second with one stalled reader");
    let (before, during) = beside::stuck()?;
    let change = (during.as_secs_f64() / before.as_secs_f64() - 1.0) * 100.0;
    println!(
        "| one of five nodes stalls for a minute at {RATE} events/s: p99 latency of the others | {before:?}, then {during:?}: {change:+.0} % |"
    );
    let bulk = (BULK.0 * BULK.1) >> 20;
    eprintln!("{bulk} MiB over 1 Mbit/s");
    let (longest, took) = beside::narrow()?;
    println!(
        "| {bulk} MiB of events over a 1 Mbit/s link: maximum latency of concurrent requests | {} ms, in {} minutes |",
        longest.as_millis(),
        took.as_secs() / 60
    );
    Ok(())
}

/// Plots the latency to the last node against the cluster size.
fn picture(measured: &[Large]) -> String {
    let line = |name: &str, colour, dashed, last: fn(&Large) -> Duration| Series {
        name: name.into(),
        colour,
        dashed,
        points: measured.iter().map(|large| (large.nodes as f64, last(large).as_secs_f64() * 1e3)).collect(),
    };
    let panel = Lines {
        title: "Milliseconds until the last node has an event, 99 of 100 times",
        below: "nodes, with links of 1 ms",
        across: Scale::Powers,
        up: Scale::Linear,
        series: vec![
            line("steady", "#2563eb", false, |large| large.last),
            line("1 % die a minute", "#dc2626", true, |large| large.last_beside_deaths),
        ],
    };
    chart::svg(&[panel])
}
