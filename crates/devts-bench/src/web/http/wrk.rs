//! Runs the load generator wrk, and reads its results.

use crate::Result;
use crate::process::Process;
use crate::web::server::Scratch;
use std::path::{Path, PathBuf};
use std::process::Command;

const PROGRAM: &str = "wrk";

/// Cycles through the cookies in the file that is its argument, and prints one line of results. The requests
/// are formatted in advance, because wrk shares the CPU with the service.
const SCRIPT: &str = r#"
local prepared, sent = {}, 0

function init(args)
  if args[1] then
    for line in io.lines(args[1]) do table.insert(prepared, wrk.format("GET", nil, { Cookie = line })) end
  else
    prepared = { wrk.format("GET") }
  end
end

function request()
  sent = sent + 1
  return prepared[sent % #prepared + 1]
end

function done(summary, latency)
  local failed = 0
  for _, count in pairs(summary.errors) do failed = failed + count end
  print(table.concat({ "measured", summary.requests, failed, summary.duration, latency:percentile(50) }, " "))
end
"#;

/// An installed wrk, with its script.
#[derive(Debug)]
pub(super) struct Wrk {
    script: PathBuf,
}

/// A running wrk.
#[derive(Debug)]
pub(super) struct Run {
    url: String,
    process: Process,
}

/// The result of a run in which every request has succeeded.
#[derive(Debug)]
pub(super) struct Measured {
    /// Requests per second.
    pub(super) rate: f64,
    /// In microseconds.
    pub(super) median_latency: f64,
}

impl Wrk {
    pub(super) fn prepare(scratch: &Scratch) -> Result<Wrk> {
        Command::new(PROGRAM).arg("--version").output().map_err(|error| {
            format!("cannot start {PROGRAM}: {error}. Install it, for example with `apt install {PROGRAM}`")
        })?;
        let script = scratch.path("requests.lua");
        std::fs::write(&script, SCRIPT)?;
        Ok(Wrk { script })
    }

    pub(super) fn start(
        &self,
        url: String,
        cookies: Option<&Path>,
        connections: usize,
        seconds: u32,
    ) -> Result<Run> {
        let mut command = Command::new(PROGRAM);
        command.args(["--threads", "1", "--connections", &connections.to_string()]);
        command.args(["--duration", &seconds.to_string(), "--script"]).arg(&self.script);
        command.args([&url, "--"]).args(cookies);
        Ok(Run { url, process: Process::spawn(command)? })
    }
}

impl Run {
    /// Waits for the result. A failed request is an error, because a failure can be faster than a success.
    pub(super) fn finish(mut self) -> Result<Measured> {
        let numbers = loop {
            if let Some(numbers) = self.process.line()?.strip_prefix("measured ") {
                break numbers.split(' ').map(str::parse).collect::<Result<Vec<f64>, _>>()?;
            }
        };
        let [requests, failed, microseconds, median_latency] = numbers[..] else {
            return Err(format!("cannot read the result of {PROGRAM}: {numbers:?}").into());
        };
        if failed > 0.0 || requests == 0.0 {
            let url = self.url;
            return Err(format!("cannot measure {url}: {requests} responses, and {failed} errors").into());
        }
        Ok(Measured { rate: requests / microseconds * 1e6, median_latency })
    }
}
