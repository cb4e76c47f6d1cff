//! Draws the results of benchmarks as SVG: [`Lines`] for a series, and [`Ratios`] for a comparison.

mod lines;
mod ratios;

pub use lines::{Lines, Scale, Series};
pub use ratios::{Better, Ratio, Ratios};

use std::fmt::{Result, Write};

/// Colours that are distinguishable in print as well.
pub const COLOURS: [&str; 3] = ["#30638e", "#d1495b", "#8aa29e"];
const WIDTH: f64 = 760.0;

/// A chart.
pub trait Panel {
    /// Returns the vertical space that the chart needs.
    fn height(&self) -> f64;

    /// Writes the elements of the chart, with the origin in its top left corner.
    fn write(&self, out: &mut String) -> Result;
}

/// Renders the charts as an SVG document, stacked vertically.
pub fn svg(panels: &[impl Panel]) -> String {
    let mut out = String::new();
    write_all(&mut out, panels).expect("writing to a string cannot fail");
    out
}

fn write_all(out: &mut String, panels: &[impl Panel]) -> Result {
    let height: f64 = panels.iter().map(Panel::height).sum();
    writeln!(
        out,
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="12">"#
    )?;
    writeln!(out, r#"<rect width="{WIDTH}" height="{height}" fill="white"/>"#)?;
    let mut top = 0.0;
    for panel in panels {
        writeln!(out, r#"<g transform="translate(0 {top})">"#)?;
        panel.write(out)?;
        writeln!(out, "</g>")?;
        top += panel.height();
    }
    writeln!(out, "</svg>")
}
