//! Prints progress lines, prefixed with the elapsed time and coloured on a terminal.

use devts_examples::say;
use std::fmt::Display;
use std::io::IsTerminal;
use std::sync::OnceLock;
use std::time::Instant;

#[derive(Clone, Copy)]
pub(crate) enum Tone {
    Plain,
    Fault,
    Good,
}

pub(crate) fn print_progress(tone: Tone, line: impl Display) {
    static START: OnceLock<Instant> = OnceLock::new();
    let seconds = START.get_or_init(Instant::now).elapsed().as_secs_f64();
    let has_colours = std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let colour = match tone {
        Tone::Fault if has_colours => "\x1b[33m",
        Tone::Good if has_colours => "\x1b[32m",
        _ => "",
    };
    let reset = if colour.is_empty() { "" } else { "\x1b[0m" };
    say(format_args!("{seconds:5.1} s  {colour}{line}{reset}"));
}
