//! Renders tables with aligned columns.

use crate::output::{BOLD, one_line};
use anstyle::Style;
use std::fmt::Display;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// The spaces between two columns.
const GAP: usize = 2;

/// A cell of a table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cell {
    text: String,
    style: Style,
}

impl Cell {
    pub(crate) fn styled(text: impl Display, style: Style) -> Cell {
        Cell { text: one_line(&text.to_string()), style }
    }
}

impl<T: Display> From<T> for Cell {
    fn from(text: T) -> Cell {
        Cell::styled(text, Style::new())
    }
}

/// Renders a table with aligned columns and a bold header.
pub(crate) fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [Cell; N]>) -> String {
    truncated_table(usize::MAX, head, rows)
}

/// Like [`table`], but truncates each line to `width` columns so that it does not wrap.
pub(crate) fn truncated_table<const N: usize>(
    width: usize,
    head: [&str; N],
    rows: impl IntoIterator<Item = [Cell; N]>,
) -> String {
    let head = head.map(|name| Cell::styled(name, BOLD));
    let rows: Vec<[Cell; N]> = std::iter::once(head).chain(rows).collect();
    let widest = |column: usize| rows.iter().map(|row| row[column].text.width()).max().unwrap_or(0);
    let widths: [usize; N] = std::array::from_fn(widest);
    let line = |row: &[Cell; N]| {
        let mut line = String::new();
        let mut left = width;
        for (at, Cell { text, style }) in row.iter().enumerate() {
            let text = truncate(text, left);
            left -= text.width();
            let gap = if at + 1 == N { 0 } else { (widths[at] + GAP - text.width()).min(left) };
            left -= gap;
            line += &format!("{style}{text}{style:#}{:gap$}", "");
        }
        line
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Returns the longest prefix of `text` that fits into `width` terminal columns.
pub(crate) fn truncate(text: &str, width: usize) -> &str {
    let mut used = 0;
    let end = text.char_indices().find(|(_, c)| {
        used += c.width().unwrap_or(0);
        used > width
    });
    &text[..end.map_or(text.len(), |(at, _)| at)]
}

#[cfg(test)]
mod tests {
    use super::{Cell, table, truncate, truncated_table};

    fn rows() -> [[Cell; 2]; 3] {
        [["a3f2", "shop"], ["注文", "shop"], ["x\ty\x1b[2J", "shop"]].map(|row| row.map(Cell::from))
    }

    fn plain(table: &str) -> String {
        anstream::adapter::strip_str(table).to_string()
    }

    #[test]
    fn columns_align_with_wide_and_control_characters() {
        let expected = "\
node           kind
a3f2           shop
注文           shop
x\\ty\\u{1b}[2J  shop";
        assert_eq!(plain(&table(["node", "kind"], rows())), expected);
    }

    #[test]
    fn lines_are_truncated_to_screen_width() {
        let expected = "nod\na3f\n注 \nx\\t";
        assert_eq!(plain(&truncated_table(3, ["node", "kind"], rows())), expected);
        assert_eq!((truncate("注文", 3), truncate("注文", 4), truncate("ab", 0)), ("注", "注文", ""));
    }
}
