//! Draws the marks on each row: events, gaps, view changes, notes, stops and starts. Overlapping marks are
//! merged.

use std::collections::BTreeMap;

use super::axis::seconds;
use super::draw::Picture;
use super::facts::{Emitted, Gap, Handled, Note, View};
use super::glyph;
use super::spans::Transition;
use super::svg::Svg;
use crate::trace::Change;

/// The maximum number of marks of each kind that get individual tooltips.
const MAX_VIEW_TOOLTIPS: usize = 1000;
const MAX_GAP_TOOLTIPS: usize = 250;
const MAX_NOTE_TOOLTIPS: usize = 150;
const MAX_TRANSITION_TOOLTIPS: usize = 200;
/// The maximum number of marks of one kind.
const MAX_MARKS: usize = 6000;
/// The minimum distance between two marks, in pixels.
const MIN_SPACING: f64 = 3.0;

pub(super) fn draw(svg: &mut Svg, picture: &Picture<'_>) {
    handled(svg, picture);
    emitted(svg, picture);
    gaps(svg, picture);
    views(svg, picture);
    notes(svg, picture);
    transitions(svg, picture);
}

/// A mark for one or more items that are close together.
struct Mark {
    class: &'static str,
    shape: String,
    tip: String,
}

/// Draws marks for `items`, merging nearby items with the same key. If there would be more than `tooltip`
/// marks, they are combined into one path per CSS class, without tooltips.
fn scatter<T, K: Ord>(
    svg: &mut Svg,
    items: &[T],
    key: impl Fn(&T) -> (K, f64),
    tooltip: usize,
    mark: impl Fn(&[&T]) -> Mark,
) {
    for pixels in [MIN_SPACING, 2.0 * MIN_SPACING] {
        let groups = grouped(items, &key, pixels);
        if groups.len() <= tooltip {
            groups
                .iter()
                .map(|group| mark(group))
                .for_each(|mark| svg.path(mark.class, &mark.shape, &mark.tip));
            return;
        }
    }
    let widths = (0..12).map(|doubled| MIN_SPACING * f64::from(1 << doubled));
    let mut groups = widths.map(|pixels| grouped(items, &key, pixels));
    let Some(groups) = groups.find(|groups| groups.len() <= MAX_MARKS) else { return };
    let mut paths: BTreeMap<&str, String> = BTreeMap::new();
    for Mark { class, shape, .. } in groups.iter().map(|group| mark(group)) {
        paths.entry(class).or_default().push_str(&shape);
    }
    paths.iter().for_each(|(class, path)| svg.path(class, path, ""));
}

/// Groups items that have the same key and fall into the same bucket of width `pixels`. Each group is sorted
/// by time.
fn grouped<T, K: Ord>(items: &[T], key: impl Fn(&T) -> (K, f64), pixels: f64) -> Vec<Vec<&T>> {
    let mut groups: BTreeMap<(K, i64), Vec<&T>> = BTreeMap::new();
    for item in items {
        let (key, x) = key(item);
        groups.entry((key, (x / pixels) as i64)).or_default().push(item);
    }
    groups.into_values().collect()
}

fn handled(svg: &mut Svg, picture: &Picture<'_>) {
    let Picture { facts, layout, .. } = picture;
    let radius = layout.radius(0.09, 1.4, 3.2);
    for Handled { at, lane, origin, first, last } in facts.handled.get().unwrap_or_default() {
        let dot = glyph::dot(layout.x(*at), layout.on_bar(*lane, 0.58), radius);
        let name = facts.name(*lane);
        let origin = facts.name(*origin);
        svg.path(
            "handled",
            &dot,
            &format!("{}: {name} handled {} from {origin}", seconds(*at), row(*first, *last)),
        );
    }
}

fn emitted(svg: &mut Svg, picture: &Picture<'_>) {
    let Picture { facts, layout, .. } = picture;
    for Emitted { at, lane, seq } in facts.emitted.get().unwrap_or_default() {
        let tick = glyph::stroke(layout.x(*at), layout.on_bar(*lane, 0.8), 0.2 * layout.bar());
        svg.path("tick", &tick, &format!("{}: {} emitted {seq}", seconds(*at), facts.name(*lane)));
    }
}

fn gaps(svg: &mut Svg, picture: &Picture<'_>) {
    let Picture { facts, layout, .. } = picture;
    let key = |gap: &Gap| (gap.lane, layout.x(gap.at));
    scatter(svg, &facts.gaps, key, MAX_GAP_TOOLTIPS, |gaps| {
        let Gap { at, lane, .. } = *gaps[0];
        let shape = glyph::stroke(layout.x(at), layout.on_bar(lane, 0.36), 0.6 * layout.bar());
        let tooltip = |gap: &&Gap| format!("{} from {}", row(gap.first, gap.last), facts.name(gap.origin));
        let tip =
            format!("{}: {} missed {}", seconds(at), facts.name(lane), listed(gaps.iter().map(tooltip)));
        Mark { class: "gap", shape, tip }
    });
}

fn views(svg: &mut Svg, picture: &Picture<'_>) {
    let Picture { facts, layout, .. } = picture;
    let drawn: Vec<View> =
        facts.views.iter().copied().filter(|view| view.change != Change::Updated).collect();
    let radius = layout.radius(0.14, 2.2, 5.5);
    let key = |view: &View| ((view.change, view.lane), layout.x(view.at));
    scatter(svg, &drawn, key, MAX_VIEW_TOOLTIPS, |views| {
        let View { at, lane, change, .. } = *views[0];
        let shape = shape(change, layout.x(at), layout.on_bar(lane, 0.17), radius);
        let about = facts.names(views.iter().map(|view| view.about));
        let tip = format!("{}: {} sees that {about} {}", seconds(at), facts.name(lane), change.verb());
        Mark { class: class(change), shape, tip }
    });
}

/// Returns the CSS class for a view change.
pub(super) fn class(change: Change) -> &'static str {
    match change {
        Change::Joined | Change::Updated => "joined",
        Change::Left => "left",
        Change::Failed => "failed",
        Change::Rejoined => "rejoined",
        Change::Suspect => "suspect",
    }
}

/// Returns the symbol for a view change: a triangle that points up if the member is present, and down
/// otherwise.
pub(super) fn shape(change: Change, x: f64, y: f64, radius: f64) -> String {
    match change {
        Change::Joined | Change::Rejoined | Change::Updated => glyph::up(x, y, radius),
        Change::Left | Change::Failed | Change::Suspect => glyph::down(x, y, radius),
    }
}

fn notes(svg: &mut Svg, picture: &Picture<'_>) {
    let Picture { facts, layout, .. } = picture;
    let radius = layout.radius(0.1, 2.2, 4.5);
    let key = |note: &Note| (note.lane, layout.x(note.at));
    scatter(svg, &facts.notes, key, MAX_NOTE_TOOLTIPS, |notes| {
        let Note { at, lane, .. } = *notes[0];
        let (y, who) = match lane {
            Some(lane) => (layout.on_bar(lane, 0.85), facts.name(lane)),
            None => (layout.bottom() + 2.0, "note"),
        };
        let tip =
            format!("{}: {who}: {}", seconds(at), listed(notes.iter().map(|note| note.text.to_string())));
        Mark { class: "note", shape: glyph::diamond(layout.x(at), y, radius), tip }
    });
}

fn transitions(svg: &mut Svg, picture: &Picture<'_>) {
    let Picture { facts, layout, uptime, .. } = picture;
    let each = uptime.iter().enumerate();
    let transitions: Vec<(usize, u64, Transition)> = each
        .flat_map(|(lane, uptime)| {
            uptime.transitions.iter().map(move |&(at, transition)| (lane, at, transition))
        })
        .collect();
    let radius = layout.radius(0.2, 3.0, 7.0);
    let key = |(lane, at, transition): &(usize, u64, Transition)| ((*transition, *lane), layout.x(*at));
    scatter(svg, &transitions, key, MAX_TRANSITION_TOOLTIPS, |transitions| {
        let (lane, at, transition) = *transitions[0];
        let times = match transitions.len() {
            1 => String::new(),
            many => format!(" ({} more times shortly after)", many - 1),
        };
        let (_, class, verb) = TRANSITION_STYLES
            .into_iter()
            .find(|(known, ..)| *known == transition)
            .expect("the table lists every variant");
        let tip = format!("{}: {} {verb}{times}", seconds(at), facts.name(lane));
        let shape = transition_shape(transition, layout.x(at), layout.middle(lane), radius);
        Mark { class, shape, tip }
    });
}

/// The CSS class and label of each kind of start and stop, in legend order.
pub(super) const TRANSITION_STYLES: [(Transition, &str, &str); 4] = [
    (Transition::Killed, "killed", "was killed"),
    (Transition::PowerOff, "off", "lost power"),
    (Transition::Stopped, "stopped", "stopped"),
    (Transition::Started, "started", "restarted"),
];

/// Returns the symbol for a start or stop.
pub(super) fn transition_shape(transition: Transition, x: f64, y: f64, radius: f64) -> String {
    match transition {
        Transition::Stopped => glyph::square(x, y, 0.7 * radius),
        Transition::PowerOff => glyph::square(x, y, 0.8 * radius),
        Transition::Killed => glyph::cross(x, y, radius),
        Transition::Started => glyph::right(x, y, radius),
    }
}

fn row(first: u64, last: u64) -> String {
    if first == last { first.to_string() } else { format!("{first}..{last}") }
}

/// Joins the first six items and appends the number of omitted items.
fn listed(items: impl ExactSizeIterator<Item = String>) -> String {
    let count = items.len();
    let shown: Vec<String> = items.take(6).collect();
    match count - shown.len() {
        0 => shown.join("; "),
        more => format!("{}; and {more} more", shown.join("; ")),
    }
}
