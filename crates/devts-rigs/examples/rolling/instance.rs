//! The rig's handle to one child process.

use devts::{Error, Result};
use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// The timeout for each wait, allowing for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// What an instance sees.
pub(crate) struct Report {
    pub(crate) members: usize,
    pub(crate) ports: usize,
    /// The keys of both maps.
    pub(crate) keys: BTreeSet<String>,
}

/// A running instance, which is killed on drop.
pub(crate) struct Instance {
    /// Unique among all processes of a run, and part of each key that this one writes.
    pub(crate) name: String,
    child: Child,
    lines: Receiver<String>,
}

impl Instance {
    pub(crate) fn start(mut command: Command, name: String) -> Result<Instance> {
        command.env("ROLLING_PREFIX", &name).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            stdout.lines().map_while(io::Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Instance { name, child, lines })
    }

    /// Requests a report, and adds the instance's writes up to that report to `acknowledged`.
    pub(crate) fn report(&mut self, acknowledged: &mut BTreeSet<String>) -> Result<Report> {
        // A failed write means that the process has exited, which the end of its output reports below.
        let _ = writeln!(self.child.stdin.as_ref().expect("only `stop` closes stdin"));
        self.next_report(acknowledged)?.ok_or_else(|| Error::msg(format!("{} has exited", self.name)))
    }

    /// Stops the instance gracefully, and adds its last writes to `acknowledged`.
    pub(crate) fn stop(&mut self, acknowledged: &mut BTreeSet<String>) -> Result {
        drop(self.child.stdin.take());
        while self.next_report(acknowledged)?.is_some() {}
        match self.child.wait()? {
            status if status.success() => Ok(()),
            status => Err(Error::msg(format!("{} did not stop cleanly: {status}", self.name))),
        }
    }

    /// Reads the output up to the next report. Returns `None` at its end.
    fn next_report(&self, acknowledged: &mut BTreeSet<String>) -> Result<Option<Report>> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let line = match self.lines.recv_timeout(deadline - Instant::now()) {
                Ok(line) => line,
                Err(RecvTimeoutError::Disconnected) => return Ok(None),
                Err(RecvTimeoutError::Timeout) => {
                    return Err(Error::msg(format!("{} did not respond within {TIMEOUT:?}", self.name)));
                }
            };
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["wrote", key] => _ = acknowledged.insert(key.into()),
                ["has", members, ports, ref keys @ ..] => {
                    let keys = keys.iter().map(|key| (*key).into()).collect();
                    return Ok(Some(Report { members: members.parse()?, ports: ports.parse()?, keys }));
                }
                _ => return Err(Error::msg(format!("{} printed an unknown line: {line:?}", self.name))),
            }
        }
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
