//! Sends Unix signals. The shell does that, because the standard library only has `SIGKILL`.

use crate::{Error, Result, run};
use std::process::Command;

/// Sends the named signal, such as `TERM` or `STOP`, to any process. For a child, use
/// [`Child::signal`](crate::Child::signal).
pub fn send_signal(name: &str, process_id: u32) -> Result {
    let arguments = ["-c", r#"kill -s "$0" "$1""#, name, &process_id.to_string()];
    let output = run(Command::new("sh").args(arguments))?;
    if output.status.success() {
        return Ok(());
    }
    let reason = String::from_utf8_lossy(&output.stderr);
    Err(Error(format!("cannot send SIG{name} to process {process_id}: {}", reason.trim())))
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn unknown_signal_is_an_error() {
        let error = send_signal("UNKNOWN", std::process::id()).unwrap_err();
        assert!(error.to_string().starts_with("cannot send SIGUNKNOWN"), "{error}");
    }
}
