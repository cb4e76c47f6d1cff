//! Runs a process to completion, like `Command::output` with a deadline.

use crate::child::spawn;
use crate::{Child, Error, Result, TIMEOUT, wait_within};
use std::io::{self, Read, Write};
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Runs a command with an empty stdin, and returns its exit status and the exact bytes of its output.
///
/// # Errors
///
/// Fails if the process cannot start, or if it has to be killed after [`TIMEOUT`]. An unsuccessful exit
/// status is not an error.
pub fn run(command: &mut Command) -> Result<Output> {
    run_with(command, b"", TIMEOUT)
}

/// Like [`run()`], with `input` on stdin and another timeout.
pub fn run_with(command: &mut Command, input: &[u8], timeout: Duration) -> Result<Output> {
    // The environment is left out, because it may hold keys.
    let arguments: Vec<_> = command.get_args().collect();
    let name = format!("{:?} {arguments:?}", command.get_program());
    let mut process =
        spawn(&name, command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()))?;
    let mut stdin = process.stdin.take().expect("stdin is piped");
    let stdout = Collector::start(process.stdout.take().expect("stdout is piped"));
    let stderr = Collector::start(process.stderr.take().expect("stderr is piped"));
    let mut child = Child::adopt(&name, process);
    let input = input.to_vec();
    // The write fails if the process exits without reading its input, which it is free to do.
    thread::spawn(move || stdin.write_all(&input));

    let is_drained = || stdout.reader.is_finished() && stderr.reader.is_finished();
    let what = format!("{name} to exit, and its children to close its output");
    let exit = wait_within(timeout, &what, || child.exit_status().filter(|_| is_drained()));
    let stdout = stdout.take();
    let stderr = stderr.take();
    match exit {
        Ok(status) => Ok(Output { status, stdout, stderr }),
        Err(error) => {
            let [stdout, stderr] = [&stdout, &stderr].map(|bytes| String::from_utf8_lossy(bytes));
            Err(Error(format!("{error}\n--- stderr\n{stderr}\n--- stdout\n{stdout}")))
        }
    }
}

/// Reads a pipe in the background. The bytes are shared, so that a timeout can show those that have arrived.
struct Collector {
    bytes: Arc<Mutex<Vec<u8>>>,
    reader: JoinHandle<()>,
}

impl Collector {
    fn start(mut pipe: impl Read + Send + 'static) -> Collector {
        let bytes = Arc::<Mutex<Vec<u8>>>::default();
        let shared = bytes.clone();
        let reader = thread::spawn(move || {
            let mut buffer = [0; 8192];
            loop {
                match pipe.read(&mut buffer) {
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Ok(0) | Err(_) => return,
                    Ok(length) => shared.lock().expect("no holder panics").extend(&buffer[..length]),
                }
            }
        });
        Collector { bytes, reader }
    }

    fn take(self) -> Vec<u8> {
        std::mem::take(&mut self.bytes.lock().expect("no holder panics"))
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn input_larger_than_a_pipe_comes_back_unchanged() {
        let input = [0xff, b'\r', b'\n'].repeat(100_000);
        let script = "cat; echo failed >&2; exit 3";
        let output = run_with(Command::new("sh").args(["-c", script]), &input, TIMEOUT).unwrap();
        assert_eq!(output.status.code(), Some(3));
        assert!(output.stdout == input);
        assert_eq!(output.stderr, b"failed\n");
    }

    #[test]
    fn process_that_hangs_times_out() {
        let error = run_with(Command::new("sleep").arg("600"), b"", Duration::from_millis(20)).unwrap_err();
        assert!(error.to_string().contains(r#"waiting for "sleep" ["600"] to exit"#), "{error}");
    }

    #[test]
    fn grandchild_that_holds_the_pipes_is_named_as_a_cause() {
        let script = "sleep 5 &";
        let error = run_with(Command::new("sh").args(["-c", script]), b"", Duration::from_millis(20));
        assert!(error.unwrap_err().to_string().contains("its children to close its output"));
    }
}
