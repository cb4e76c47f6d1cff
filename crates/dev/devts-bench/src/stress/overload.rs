//! Runs rushes of several sizes, and presents the successful calls against the offered load.

use super::protocol::{Caller, Workload};
use super::rush::{Figures, Rush};
use super::{SECOND, seconds_or_never, side_by_side};
use crate::Result;
use crate::flags::{Flags, Subcommand};
use devts_harness::chart::{self, COLOURS, Lines, Scale, Series};
use std::num::{NonZeroU8, NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};

pub(crate) const SUBCOMMAND: Subcommand = Subcommand { name: "overload", arguments: "", help: HELP, run };

const HELP: &str = "\
offers three processes more calls than they can serve

--workload NAME   what is slow: disk-machine, machine, read or request [default: disk-machine]
--capacity N      calls per second that the sleeping engines allow [default: 50]
--loads X,X       offered loads, as multiples of that capacity [default: 0.5,1,2,4,10]
--attempts N,N    attempts per call, with the backoff of the manual's recipe [default: 1,5]
--seconds S       duration of each rush [default: 40]
--parallel N      number of clusters that run side by side [default: 3]
--baseline PATH   also measure this build of devts-bench, as the script `against-release` does
--svg PATH        also plot the successful calls against the offered load";

fn run(flags: &Flags) -> Result {
    let program = std::env::current_exe()?;
    let baseline: Option<PathBuf> = flags.get("--baseline")?;
    let parallel = flags.get("--parallel")?.map_or(3, NonZeroUsize::get);
    let mut rushes = plan(flags, &program)?;
    if let Some(baseline) = &baseline {
        rushes.extend(plan(flags, baseline)?);
    }

    println!(
        "| Version | Attempts | Load | Capacity, per s | Served | Busy, % | Unknown, % | Other errors, % \
         | Last call after, s | Normal after, s | Peak MiB | Elections | Failed probes |"
    );
    println!("|---|{}", "---:|".repeat(12));
    let mut rows = Vec::new();
    for group in rushes.chunks(parallel) {
        for (rush, figures) in group.iter().zip(side_by_side(group, Rush::run)?) {
            print_row(rush, &figures);
            rows.push((rush, figures));
        }
    }
    if let Some(path) = flags.get::<PathBuf>("--svg")? {
        std::fs::write(path, plot(&rows))?;
    }
    Ok(())
}

fn plan<'a>(flags: &Flags, program: &'a Path) -> Result<Vec<Rush<'a>>> {
    let workload = flags.get("--workload")?.unwrap_or(Workload::DiskMachine);
    let nominal_capacity = flags.get("--capacity")?.map_or(50, NonZeroU32::get);
    let time = flags.get("--seconds")?.map_or(40, NonZeroU32::get) * SECOND;
    let loads: Vec<f64> = flags.list("--loads", "0.5,1,2,4,10")?;
    if !loads.iter().all(|load| load.is_finite() && *load > 0.0) {
        return Err("invalid --loads: each must be a positive number".into());
    }
    let mut rushes = Vec::new();
    for attempts in flags.list::<NonZeroU8>("--attempts", "1,5")? {
        let caller = Caller { workload, command_bytes: 128, attempts: attempts.get().into() };
        rushes.extend(loads.iter().map(|&load| Rush { program, caller, nominal_capacity, load, time }));
    }
    Ok(rushes)
}

fn print_row(rush: &Rush, figures: &Figures) {
    let Figures { version, capacity, served, elections, failed_probes, .. } = figures;
    let [busy, unknown, other] = figures.errors;
    println!(
        "| {version} | {} | {} | {capacity:.0} | {served:.2} | {busy:.1} | {unknown:.2} | {other:.2} \
         | {:.0} | {} | {} | {elections} | {failed_probes} |",
        rush.caller.attempts,
        rush.load,
        figures.last_call.as_secs_f64(),
        seconds_or_never(figures.recovery),
        figures.peak_memory >> 20,
    );
}

/// Draws a line for each program and number of attempts.
fn plot(rows: &[(&Rush, Figures)]) -> String {
    let mut series = Vec::new();
    for (rows, colour) in rows.chunk_by(|(left, _), (right, _)| left.program == right.program).zip(COLOURS) {
        for line in rows.chunk_by(|(left, _), (right, _)| left.caller.attempts == right.caller.attempts) {
            let (rush, Figures { version, .. }) = &line[0];
            let retries = rush.caller.attempts > 1;
            series.push(Series {
                name: if retries { format!("{version} with retries") } else { version.clone() },
                colour,
                dashed: retries,
                points: line.iter().map(|(rush, figures)| (rush.load, figures.served)).collect(),
            });
        }
    }
    chart::svg(&[Lines {
        title: "Successful calls, as a share of the capacity",
        below: "offered load, as a multiple of the capacity",
        across: Scale::Powers,
        up: Scale::Linear,
        series,
    }])
}
