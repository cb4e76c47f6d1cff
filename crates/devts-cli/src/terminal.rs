//! Detects terminal capabilities, redraws the screen, and detects a closed stdout.

use crate::failure::Failure;
use crate::output::line;
use crate::table::truncate;
use std::io::{IsTerminal, Write};
use terminal_size::terminal_size_of;

/// The size of a terminal, in columns and rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Screen {
    pub(crate) width: usize,
    pub(crate) height: usize,
}

/// Returns the terminal size, or `None` if stdout is not a terminal that supports cursor movement.
pub(crate) fn screen() -> Option<Screen> {
    let out = std::io::stdout();
    let size = terminal_size_of(&out).map(|(width, height)| (width.0.into(), height.0.into()));
    let (width, height) = size.unwrap_or((usize::MAX, usize::MAX)); // some terminals report no size
    (out.is_terminal() && moves_cursor()).then_some(Screen { width, height })
}

/// Redraws the screen with `text`. Only the first call clears the whole screen, because some terminals, such
/// as tmux, move cleared content into their scrollback.
pub(crate) fn replace(text: &str, is_first: bool) -> Result<(), Failure> {
    let mut out = std::io::stdout();
    out.write_all(if is_first { b"\x1b[H\x1b[2J" } else { b"\x1b[H" })?;
    for text in text.lines() {
        // Erase before writing. Erasing after text that fills the line would remove its last character.
        out.write_all(b"\x1b[K")?;
        line(text)?;
    }
    out.write_all(b"\x1b[J")?;
    Ok(out.flush()?)
}

/// Overwrites the progress line on stderr. Does nothing unless stderr is a terminal.
pub(crate) fn progress(text: &str) {
    let mut out = std::io::stderr();
    if out.is_terminal() && moves_cursor() {
        let width = terminal_size_of(&out).map_or(80, |(width, _)| width.0.into());
        let text = truncate(text, width - 1); // a line that wraps could not be replaced
        let _ = write!(out, "\r\x1b[K{text}").and_then(|()| out.flush());
    }
}

/// Returns whether the terminal supports escape sequences. Ignores `NO_COLOR`, which only disables colours.
fn moves_cursor() -> bool {
    anstyle_query::term_supports_ansi_color()
}

/// Returns whether stdout is a pipe or terminal whose other end has been closed.
#[cfg(unix)]
pub(crate) fn is_stdout_closed() -> bool {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    let out = std::io::stdout();
    let mut polled = [PollFd::new(&out, PollFlags::empty())];
    let gone = PollFlags::ERR | PollFlags::HUP;
    poll(&mut polled, Some(&Timespec::default())).is_ok() && polled[0].revents().intersects(gone)
}

/// On other platforms, a closed stdout is only detected when the next write fails.
#[cfg(not(unix))]
pub(crate) fn is_stdout_closed() -> bool {
    false
}
