//! Writes SVG elements and escapes their text.

use std::fmt::{self, Display, Write};

/// An SVG document under construction.
#[derive(Default)]
pub(super) struct Svg {
    body: String,
}

impl Svg {
    /// Returns the complete document.
    pub(super) fn finish(self, width: f64, height: f64, style: &str) -> String {
        let w = N(width);
        let h = N(height);
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {w} {h}\" width=\"{w}\" height=\"{h}\" \
             font-family=\"sans-serif\">\n<style>{style}</style>\n{}</svg>\n",
            self.body
        )
    }

    /// Appends markup without escaping it.
    pub(super) fn raw(&mut self, text: &str) {
        self.body.push_str(text);
    }

    pub(super) fn rect(&mut self, class: &str, [x, y, w, h]: [f64; 4], tip: &str) {
        let x = N(x);
        let y = N(y);
        let w = N(w);
        let h = N(h);
        self.shape(
            "rect",
            format_args!("rect class=\"{class}\" x=\"{x}\" y=\"{y}\" width=\"{w}\" height=\"{h}\""),
            tip,
        );
    }

    /// Adds a path, unless it is empty.
    pub(super) fn path(&mut self, class: &str, d: &str, tip: &str) {
        if !d.is_empty() {
            self.shape("path", format_args!("path class=\"{class}\" d=\"{d}\""), tip);
        }
    }

    /// Adds a text element whose baseline starts at `x`, `y`.
    pub(super) fn text(&mut self, class: &str, [x, y]: [f64; 2], size: f64, text: &str) {
        let x = N(x);
        let y = N(y);
        let size = N(size);
        self.write(format_args!("<text class=\"{class}\" x=\"{x}\" y=\"{y}\" font-size=\"{size}\">"));
        self.escaped(text);
        self.body.push_str("</text>\n");
    }

    fn shape(&mut self, name: &str, shape: fmt::Arguments<'_>, tip: &str) {
        if tip.is_empty() {
            self.write(format_args!("<{shape}/>\n"));
            return;
        }
        self.write(format_args!("<{shape}><title>"));
        self.escaped(tip);
        self.write(format_args!("</title></{name}>\n"));
    }

    fn write(&mut self, text: fmt::Arguments<'_>) {
        self.body.write_fmt(text).expect("writing to a string does not fail");
    }

    fn escaped(&mut self, text: &str) {
        for c in text.chars() {
            match c {
                '&' => self.body.push_str("&amp;"),
                '<' => self.body.push_str("&lt;"),
                '>' => self.body.push_str("&gt;"),
                '"' => self.body.push_str("&quot;"),
                '\n' | '\t' => self.body.push(c),
                // XML 1.0 cannot contain these characters, not even escaped.
                c if c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}') => self.body.push('\u{fffd}'),
                c => self.body.push(c),
            }
        }
    }
}

/// A coordinate, printed with at most one decimal.
#[derive(Clone, Copy)]
pub(super) struct N(pub(super) f64);

impl Display for N {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tenths = (self.0 * 10.0).round() as i64;
        let sign = if tenths < 0 { "-" } else { "" };
        let whole = tenths.abs() / 10;
        let tenth = tenths.abs() % 10;
        if tenth == 0 { write!(f, "{sign}{whole}") } else { write!(f, "{sign}{whole}.{tenth}") }
    }
}

/// The width of a character relative to the font size. This is a slight overestimate, because sans-serif
/// fonts vary.
const CHAR_WIDTH: f64 = 0.6;

/// Estimates the width of a text in pixels.
pub(super) fn text_width(text: &str, size: f64) -> f64 {
    text.chars().count() as f64 * size * CHAR_WIDTH
}

/// Truncates the end of a text so that it fits into `width`.
pub(super) fn shortened(text: &str, size: f64, width: f64) -> String {
    match chars_that_fit(size, width) {
        available if text.chars().count() <= available => text.to_string(),
        available => text.chars().take(available.saturating_sub(1)).chain(['…']).collect(),
    }
}

/// Truncates the start of a text so that it fits into `width`. This suits names, which often differ only in
/// their suffix.
pub(super) fn shortened_from_start(text: &str, size: f64, width: f64) -> String {
    let count = text.chars().count();
    let available = chars_that_fit(size, width);
    match count <= available {
        true => text.to_string(),
        false => ['…'].into_iter().chain(text.chars().skip(count + 1 - available.max(1))).collect(),
    }
}

/// Returns the number of characters that fit into `width`.
fn chars_that_fit(size: f64, width: f64) -> usize {
    (width / (size * CHAR_WIDTH)) as usize
}
