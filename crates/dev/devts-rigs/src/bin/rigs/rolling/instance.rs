//! The rig's handle to one child process.

use crate::TIMEOUT;
use devts::{Error, Result};
use devts_harness::Child;
use std::collections::BTreeSet;
use std::fs::File;
use std::process::Command;
use std::time::Instant;

/// What an instance sees.
pub(crate) struct Report {
    pub(crate) members: usize,
    pub(crate) ports: usize,
    /// The keys of both maps.
    pub(crate) keys: BTreeSet<String>,
}

/// A running instance, which is killed on drop.
pub(crate) struct Instance(Child);

impl Instance {
    pub(crate) fn start(mut command: Command, name: String, log: File) -> Result<Instance> {
        command.env("ROLLING_PREFIX", &name);
        Ok(Instance(Child::start_with_stderr(name, &mut command, log)?.with_timeout(TIMEOUT)))
    }

    /// Unique among all processes of a run, and part of each key that this one writes.
    pub(crate) fn name(&self) -> &str {
        self.0.name()
    }

    /// Requests a report, and adds the instance's writes up to that report to `acknowledged`.
    pub(crate) fn report(&mut self, acknowledged: &mut BTreeSet<String>) -> Result<Report> {
        self.0.send("");
        let deadline = Instant::now() + TIMEOUT;
        while let Some(line) = self.0.stdout().next_line_before(deadline)? {
            if let Some(report) = self.parse(&line, acknowledged)? {
                return Ok(report);
            }
        }
        Err(Error::msg(format!("{} has exited", self.name())))
    }

    /// Stops the instance gracefully, and adds its last writes to `acknowledged`.
    pub(crate) fn stop(&mut self, acknowledged: &mut BTreeSet<String>) -> Result {
        self.0.stop()?.iter().try_for_each(|line| self.parse(line, acknowledged).map(drop))
    }

    /// Returns the report in a line of output, or adds the write in it to `acknowledged`.
    fn parse(&self, line: &str, acknowledged: &mut BTreeSet<String>) -> Result<Option<Report>> {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["wrote", key] => {
                acknowledged.insert(key.into());
                Ok(None)
            }
            ["has", members, ports, ref keys @ ..] => {
                let keys = keys.iter().map(|key| (*key).into()).collect();
                Ok(Some(Report { members: members.parse()?, ports: ports.parse()?, keys }))
            }
            _ => Err(Error::msg(format!("{} printed an unknown line: {line:?}", self.name()))),
        }
    }
}
