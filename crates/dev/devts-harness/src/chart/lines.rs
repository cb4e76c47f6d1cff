//! Line charts.

use super::Panel;
use std::fmt::{Result, Write};

const HEIGHT: f64 = 270.0;
/// The bounds of a panel's plot area.
const LEFT: f64 = 64.0;
const RIGHT: f64 = 610.0;
const TOP: f64 = 40.0;
const BASE: f64 = 216.0;
/// The minimum vertical distance between two labels.
const APART: f64 = 14.0;

/// The scale of an axis.
#[derive(Clone, Copy)]
pub enum Scale {
    /// Equal distances stand for equal differences.
    Linear,
    /// Logarithmic, but linear near zero.
    Powers,
}

impl Scale {
    fn place(self, value: f64) -> f64 {
        match self {
            Scale::Linear => value,
            Scale::Powers => (1.0 + value).log10(),
        }
    }

    /// Returns the values of the grid lines, from zero to at least `most`.
    fn ticks(self, most: f64) -> Vec<f64> {
        match self {
            Scale::Linear => {
                let step = [0.1, 0.2, 0.5, 1.0, 2.0, 5.0].into_iter().find(|step| most / step <= 6.0);
                let step = step.unwrap_or_else(|| 10f64.powf(most.log10().floor()));
                (0..=(most / step).ceil() as u32).map(|index| f64::from(index) * step).collect()
            }
            Scale::Powers => {
                let powers = (0..=most.max(1.0).log10().ceil() as i32).map(|power| 10f64.powi(power));
                std::iter::once(0.0).chain(powers).collect()
            }
        }
    }
}

/// A line.
pub struct Series {
    /// The label at its end.
    pub name: String,
    /// A colour of CSS.
    pub colour: &'static str,
    /// Whether it is dashed.
    pub dashed: bool,
    /// The horizontal and the vertical value of each point.
    pub points: Vec<(f64, f64)>,
}

/// A chart of lines.
pub struct Lines {
    /// The text above the chart.
    pub title: &'static str,
    /// The label of the horizontal axis.
    pub below: &'static str,
    /// The scale of the horizontal axis.
    pub across: Scale,
    /// The scale of the vertical axis.
    pub up: Scale,
    /// The lines.
    pub series: Vec<Series>,
}

impl Panel for Lines {
    fn height(&self) -> f64 {
        HEIGHT
    }

    fn write(&self, out: &mut String) -> Result {
        let ticks = self.up.ticks(self.points().map(|(_, up)| up).fold(0.1, f64::max));
        let frame = Frame::new(self, ticks.last().copied().unwrap_or(1.0));
        let title = self.title;
        let below = self.below;
        writeln!(out, r#"<text x="{LEFT}" y="22" font-size="14">{title}</text>"#)?;
        for tick in ticks {
            let y = frame.y(tick);
            writeln!(out, r##"<path d="M{LEFT} {y:.1}H{RIGHT}" stroke="#ddd"/>"##)?;
            let x = LEFT - 8.0;
            let y = y + 4.0;
            writeln!(out, r#"<text x="{x}" y="{y:.1}" text-anchor="end">{}</text>"#, short(tick))?;
        }
        let mut across: Vec<f64> = self.points().map(|(across, _)| across).collect();
        across.sort_by(f64::total_cmp);
        // Labels that would overlap are left out.
        across.dedup_by(|next, kept| frame.x(*next) - frame.x(*kept) < 1.5 * APART);
        for value in across {
            let x = frame.x(value);
            let y = BASE + 18.0;
            writeln!(out, r#"<text x="{x:.1}" y="{y}" text-anchor="middle">{value}</text>"#)?;
        }
        let x = (LEFT + RIGHT) / 2.0;
        let y = BASE + 38.0;
        writeln!(out, r##"<text x="{x}" y="{y}" text-anchor="middle" fill="#555">{below}</text>"##)?;
        self.series.iter().try_for_each(|series| line(out, series, &frame))?;
        self.names(out, &frame)
    }
}

impl Lines {
    fn points(&self) -> impl Iterator<Item = (f64, f64)> {
        self.series.iter().flat_map(|series| series.points.iter().copied())
    }

    /// Labels each series at the end of its line, avoiding overlaps.
    fn names(&self, out: &mut String, frame: &Frame) -> Result {
        let end = |series: &Series| series.points.last().map_or(BASE, |(_, up)| frame.y(*up));
        // If two lines end at the same height, the later series gets the higher label.
        let mut ends: Vec<(f64, &Series)> =
            self.series.iter().rev().map(|series| (end(series), series)).collect();
        ends.sort_by(|one, other| one.0.total_cmp(&other.0));
        // Place labels from the bottom up, starting no lower than the baseline.
        let mut below = BASE + APART;
        for (y, _) in ends.iter_mut().rev() {
            *y = y.min(below - APART);
            below = *y;
        }
        for (y, series) in ends {
            let x = RIGHT + 8.0;
            let y = y + 4.0;
            let name = &series.name;
            let colour = series.colour;
            writeln!(out, r#"<text x="{x}" y="{y:.1}" fill="{colour}">{name}</text>"#)?;
        }
        Ok(())
    }
}

fn line(out: &mut String, series: &Series, frame: &Frame) -> Result {
    let points: Vec<(f64, f64)> =
        series.points.iter().map(|(across, up)| (frame.x(*across), frame.y(*up))).collect();
    let path: Vec<String> = points.iter().map(|(x, y)| format!("{x:.1} {y:.1}")).collect();
    let dash = if series.dashed { r#" stroke-dasharray="5 4""# } else { "" };
    let colour = series.colour;
    writeln!(out, r#"<path d="M{}" fill="none" stroke="{colour}" stroke-width="2"{dash}/>"#, path.join("L"))?;
    for (x, y) in points {
        writeln!(out, r#"<circle cx="{x:.1}" cy="{y:.1}" r="3" fill="{colour}"/>"#)?;
    }
    Ok(())
}

/// Maps data values to chart coordinates.
struct Frame {
    across: Scale,
    up: Scale,
    from: f64,
    to: f64,
    most: f64,
}

impl Frame {
    fn new(panel: &Lines, most: f64) -> Frame {
        let places = panel.points().map(|(across, _)| panel.across.place(across));
        let (from, to) = places.fold((f64::MAX, f64::MIN), |(from, to), at| (from.min(at), to.max(at)));
        Frame { across: panel.across, up: panel.up, from, to, most: panel.up.place(most) }
    }

    fn x(&self, value: f64) -> f64 {
        let part = (self.across.place(value) - self.from) / (self.to - self.from).max(f64::MIN_POSITIVE);
        LEFT + 20.0 + part * (RIGHT - LEFT - 40.0)
    }

    fn y(&self, value: f64) -> f64 {
        BASE - self.up.place(value) / self.most * (BASE - TOP)
    }
}

/// Formats a number compactly, with a k or M suffix if it is large.
fn short(value: f64) -> String {
    match value {
        value if value >= 1e6 => format!("{:.0} M", value / 1e6),
        value if value >= 1e3 => format!("{:.0} k", value / 1e3),
        value if value < 1.0 && value > 0.0 => format!("{value:.1}"),
        value => format!("{}", (value * 10.0).round() / 10.0),
    }
}
