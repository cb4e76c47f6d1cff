//! Draws faults as shaded areas over the affected rows. Network faults also get a line that connects the two
//! sides.

use std::collections::{BTreeMap, BTreeSet};

use super::axis::seconds;
use super::draw::Picture;
use super::glyph;
use super::layout::Layout;
use super::spans::{Span, SpanKind};
use super::svg::Svg;
use super::track::ranges;

/// The maximum number of shaded areas with individual tooltips. The remaining areas are merged into one path
/// per kind.
const MAX_TOOLTIPS: usize = 100;
/// The maximum number of areas in a merged path.
const MAX_MERGED_AREAS: usize = 1_000;
/// The maximum number of connecting lines.
const MAX_LINKS: usize = 60;
const MAX_SIDE_BY_SIDE: u32 = 8;
const MIN_SPACING: f64 = 9.0;

/// One shaded area for all faults with the same time range and kind. Drawing them separately would make rows
/// with many faults darker.
struct Shade {
    x: [f64; 2],
    kind: SpanKind,
    near: Vec<usize>,
    far: Vec<usize>,
    tip: String,
}

/// Draws the shaded areas of all faults.
pub(super) fn draw(svg: &mut Svg, picture: &Picture<'_>) {
    let layout = &picture.layout;
    let mut shades: BTreeMap<(u64, u64, SpanKind), Vec<&Span>> = BTreeMap::new();
    for span in &picture.faults.spans {
        shades.entry((span.from, span.to, span.kind)).or_default().push(span);
    }
    let shades: Vec<Shade> = shades.values().map(|spans| Shade::new(layout, spans)).collect();
    let (tooltip, rest) = shades.split_at(shades.len().min(MAX_TOOLTIPS));
    for shade in tooltip {
        svg.path(class(shade.kind), &shade.path(layout, &shade.near), &shade.tip);
        svg.path(&format!("{} far", class(shade.kind)), &shade.path(layout, &shade.far), &shade.tip);
    }
    for (kind, class, _) in KINDS {
        let mine = rest.iter().filter(|shade| shade.kind == kind).take(MAX_MERGED_AREAS);
        let path: String = mine
            .flat_map(|shade| [shade.path(layout, &shade.near), shade.path(layout, &shade.far)])
            .collect();
        svg.path(class, &path, "");
    }
}

impl Shade {
    fn new(layout: &Layout, spans: &[&Span]) -> Shade {
        let first = spans[0];
        let near: BTreeSet<usize> = spans.iter().flat_map(|span| sides(span).0).copied().collect();
        let far =
            spans.iter().flat_map(|span| sides(span).1).copied().filter(|row| !near.contains(row)).collect();
        let more = if spans.len() == 1 { String::new() } else { format!(" and {} more", spans.len() - 1) };
        Shade {
            x: [layout.x(first.from), layout.x(first.to)],
            kind: first.kind,
            near: near.into_iter().collect(),
            far,
            tip: format!("{} to {}: {}{more}", seconds(first.from), seconds(first.to), ranges(&first.text)),
        }
    }

    fn path(&self, layout: &Layout, rows: &[usize]) -> String {
        layout.boxes(self.x[0], self.x[1], rows).into_iter().map(glyph::area).collect()
    }
}

/// Returns the side of a fault that is shaded darker, and the other side. For a symmetric fault, the darker
/// side is the smaller one.
fn sides(span: &Span) -> (&[usize], &[usize]) {
    match span.both && !span.others.is_empty() && span.others.len() < span.lanes.len() {
        true => (&span.others, &span.lanes),
        false => (&span.lanes, &span.others),
    }
}

/// Draws a line between the two sides of each network fault, with a cross for a partition and an arrow for a
/// one-way fault.
pub(super) fn links(svg: &mut Svg, picture: &Picture<'_>) {
    let layout = &picture.layout;
    let between = picture.faults.spans.iter().filter(|span| !span.others.is_empty());
    let mut begin = f64::MIN;
    let mut abreast = 0;
    for span in between.take(MAX_LINKS) {
        let x = layout.x(span.from);
        (begin, abreast) = if x - begin < MIN_SPACING { (begin, abreast + 1) } else { (x, 0) };
        if abreast < MAX_SIDE_BY_SIDE {
            let x = begin + 5.0 + MIN_SPACING * f64::from(abreast);
            link(svg, layout, span, x.min(layout.right - 5.0));
        }
    }
}

fn link(svg: &mut Svg, layout: &Layout, span: &Span, x: f64) {
    let (near, far) = if span.both { sides(span) } else { (&span.lanes[..], &span.others[..]) };
    let all = || near.iter().chain(far).copied();
    let (Some(first), Some(last)) = (all().min(), all().max()) else { return };
    let radius = layout.radius(0.08, 1.8, 3.5);
    let tip = format!("{} to {}: {}", seconds(span.from), seconds(span.to), ranges(&span.text));
    let top = layout.middle(first);
    let bottom = layout.middle(last);
    svg.path("link", &glyph::stroke(x, top, bottom - top), &tip);
    let marks = |rows: &[usize], shape: fn(f64, f64, f64) -> String| -> String {
        rows.iter().map(|&row| shape(x, layout.middle(row), radius)).collect()
    };
    svg.path("side", &marks(near, glyph::square), "");
    svg.path("peer", &marks(far, if span.both { glyph::square } else { glyph::right }), "");
    if span.kind == SpanKind::Cut {
        svg.path("link", &glyph::cross(x, crossing(layout, near, far), 1.4 * radius), "");
    }
}

/// Returns the y coordinate midway between the two closest rows on opposite sides.
fn crossing(layout: &Layout, near: &[usize], far: &[usize]) -> f64 {
    let pairs = near.iter().flat_map(|&a| far.iter().map(move |&b| (a, b)));
    let closest = pairs.min_by_key(|(a, b)| a.abs_diff(*b));
    closest.map_or(layout.top, |(a, b)| (layout.middle(a) + layout.middle(b)) / 2.0)
}

/// The CSS class and legend label of each kind of fault, in legend order.
pub(super) const KINDS: [(SpanKind, &str, &str); 9] = [
    (SpanKind::Cut, "cut", "partition (pale: far side)"),
    (SpanKind::Flapping, "flap", "flapping link"),
    (SpanKind::Slow, "slow", "slow link"),
    (SpanKind::Lossy, "lossy", "lossy link"),
    (SpanKind::Paused, "paused", "paused"),
    (SpanKind::Starved, "starved", "CPU starvation"),
    (SpanKind::Clock, "clock", "clock drift"),
    (SpanKind::DiskFull, "disk", "disk full"),
    (SpanKind::Other, "other", "other"),
];

/// Returns the CSS class for a kind of fault.
pub(super) fn class(kind: SpanKind) -> &'static str {
    KINDS.iter().find(|(known, ..)| *known == kind).expect("the table lists every variant").1
}
