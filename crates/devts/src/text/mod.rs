//! Parsing and formatting of the text that users write and read: addresses, dates and text files.

pub(crate) mod address;
pub(crate) mod date;
pub(crate) mod file;
pub(crate) mod secret;
pub(crate) mod shell;

/// Replaces control characters in a peer's text, so that it cannot forge log lines.
pub(crate) fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}
