//! Prints the results as Markdown tables, and plots them.

use crate::child::Transport;
use crate::idle::Idle;
use crate::pair::{IN_FLIGHT, MAX_IN_FLIGHT, Sample};
use crate::rounds::{Cell, Spread};
use devts_harness::chart::{self, Better, Ratios};
use std::fmt::Write;

/// Formats all result tables.
pub(crate) fn markdown(transports: [Transport; 2], cells: &[Cell], fans: &[Cell], idle: &[Idle]) -> String {
    let mut out = String::new();
    write_all(&mut out, transports, cells, fans, idle).expect("writing to a string cannot fail");
    out
}

fn write_all(
    out: &mut String,
    transports: [Transport; 2],
    cells: &[Cell],
    fans: &[Cell],
    idle: &[Idle],
) -> std::fmt::Result {
    if transports != [Transport::Raw, Transport::Devts] {
        writeln!(out, "Here \"raw\" is {}, and \"devts\" is {}.\n", transports[0], transports[1])?;
    }
    one_way(out, cells)?;
    used(out, cells)?;
    echo(out, cells)?;
    echo_many(out, cells)?;
    if !fans.is_empty() {
        fan_out(out, fans)?;
    }
    if !idle.is_empty() {
        idles(out, idle)?;
    }
    Ok(())
}

fn one_way(out: &mut String, cells: &[Cell]) -> std::fmt::Result {
    out.push_str("### One way\n\n");
    out.push_str(
        "| runtime | bytes | raw events/s | devts events/s | devts MiB/s | devts / raw | min - max |\n",
    );
    out.push_str("|---|---:|---:|---:|---:|---:|---:|\n");
    for cell in cells {
        let [raw, devts] = cell.medians(|sample| sample.events);
        let Spread { median, least, most } = cell.ratio(|sample| sample.events);
        let mib = devts * cell.size as f64 / f64::from(1 << 20);
        let host = cell.host;
        let size = cell.size;
        writeln!(
            out,
            "| {host} | {size} | {} | {} | {mib:.0} | **{median:.2}** | {least:.2} - {most:.2} |",
            thousands(raw),
            thousands(devts)
        )?;
    }
    others(out, cells)
}

fn others(out: &mut String, cells: &[Cell]) -> std::fmt::Result {
    let others = cells.iter().map(Cell::others).fold(0.0, f64::max);
    writeln!(out, "\nThe background load was at most {others:.2} cores during these measurements.")
}

fn used(out: &mut String, cells: &[Cell]) -> std::fmt::Result {
    out.push_str("\n### Cost per event, one way\n\n");
    out.push_str("| runtime | bytes | raw CPU ns, both ends | devts CPU ns | devts / raw |\n");
    out.push_str("|---|---:|---:|---:|---:|\n");
    for cell in cells {
        let [raw, devts] = cell.medians(|sample| sample.cpu).map(thousands);
        let ratio = cell.ratio(|sample| sample.cpu).median;
        writeln!(out, "| {} | {} | {raw} | {devts} | {ratio:.2} |", cell.host, cell.size)?;
    }
    Ok(())
}

fn echo(out: &mut String, cells: &[Cell]) -> std::fmt::Result {
    out.push_str("\n### Requests, one at a time\n\n");
    out.push_str(
        "| runtime | bytes | raw p50 µs | p99 | devts p50 µs | p99 | p50: devts / raw | min - max |\n",
    );
    out.push_str("|---|---:|---:|---:|---:|---:|---:|---:|\n");
    for cell in cells {
        let [raw, devts] = cell.medians(|sample| sample.echo[0]);
        let [raw99, devts99] = cell.medians(|sample| sample.echo[1]);
        let Spread { median, least, most } = cell.ratio(|sample| sample.echo[0]);
        let host = cell.host;
        let size = cell.size;
        writeln!(
            out,
            "| {host} | {size} | {raw:.1} | {raw99:.1} | {devts:.1} | {devts99:.1} | **{median:.2}** | {least:.2} - {most:.2} |"
        )?;
    }
    Ok(())
}

fn echo_many(out: &mut String, cells: &[Cell]) -> std::fmt::Result {
    write!(out, "\n### Requests, {IN_FLIGHT} at a time\n\n")?;
    out.push_str("| runtime | bytes | raw calls/s | devts calls/s | devts / raw | min - max |\n");
    out.push_str("|---|---:|---:|---:|---:|---:|\n");
    for cell in cells.iter().filter(|cell| cell.size <= MAX_IN_FLIGHT) {
        let [raw, devts] = cell.medians(|sample| sample.echoes).map(thousands);
        let Spread { median, least, most } = cell.ratio(|sample| sample.echoes);
        let host = cell.host;
        let size = cell.size;
        writeln!(out, "| {host} | {size} | {raw} | {devts} | **{median:.2}** | {least:.2} - {most:.2} |")?;
    }
    Ok(())
}

fn fan_out(out: &mut String, fans: &[Cell]) -> std::fmt::Result {
    out.push_str("\n### One emitter, several receivers, one way\n\n");
    out.push_str(
        "| runtime | receivers | bytes | raw events/s | devts events/s | devts / raw | min - max | CPU: devts / raw |\n",
    );
    out.push_str("|---|---:|---:|---:|---:|---:|---:|---:|\n");
    for cell in fans {
        let [raw, devts] = cell.medians(|sample| sample.events).map(thousands);
        let Spread { median, least, most } = cell.ratio(|sample| sample.events);
        let cpu = cell.ratio(|sample| sample.cpu).median;
        let Cell { host, receivers, size, .. } = cell;
        writeln!(
            out,
            "| {host} | {receivers} | {size} | {raw} | {devts} | **{median:.2}** | {least:.2} - {most:.2} | {cpu:.2} |"
        )?;
    }
    others(out, fans)
}

fn idles(out: &mut String, idle: &[Idle]) -> std::fmt::Result {
    out.push_str("\n### One idle node in a cluster of 9 processes\n\n");
    out.push_str("| runtime | CPU ms/s | resident MiB | anonymous MiB |\n|---|---:|---:|---:|\n");
    for Idle { host, cpu, memory: [all, anonymous] } in idle {
        writeln!(out, "| {host} | {cpu:.3} | {all:.1} | {anonymous:.1} |")?;
    }
    Ok(())
}

/// Draws the ratios of the events per second, and of the median latency of requests.
pub(crate) fn plot(cells: &[Cell]) -> String {
    let ratios = |figure: fn(&Sample) -> f64| {
        cells.iter().map(move |cell| cell.ratio(figure).bar(format!("{} B, {}", cell.size, cell.host), "raw"))
    };
    chart::svg(&[
        Ratios::new("Events per second", Better::Higher, ratios(|sample| sample.events)),
        Ratios::new("Median round trip", Better::Lower, ratios(|sample| sample.echo[0])),
    ])
}

/// Rounds a number and formats it with thousands separators.
pub(crate) fn thousands(value: f64) -> String {
    let digits = format!("{value:.0}");
    let mut out = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(' ');
        }
        out.push(digit);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::thousands;

    #[test]
    fn numbers_are_formatted_with_thousands_separators() {
        assert_eq!([0.4, 999.0, 1234.0, 1_234_567.0].map(thousands), ["0", "999", "1 234", "1 234 567"]);
    }
}
