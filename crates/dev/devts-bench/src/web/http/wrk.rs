//! Runs the load generator wrk, and reads its results.

use crate::Result;
use devts_harness::Child;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const PROGRAM: &str = "wrk";

/// Cycles through the cookies in the file that is its argument, and prints one line of results. The requests
/// are formatted in advance, because wrk shares the CPU with the service.
const SCRIPT: &str = r#"
local prepared, worker = {}, nil
sent = 0

function setup(thread) worker = thread end

function init(args)
  for line in io.lines(args[1]) do table.insert(prepared, wrk.format("GET", nil, { Cookie = line })) end
  if #prepared == 0 then prepared = { wrk.format("GET") } end
end

function request()
  sent = sent + 1
  return prepared[(sent - 1) % #prepared + 1]
end

function done(summary, latency)
  local failed = 0
  for _, count in pairs(summary.errors) do failed = failed + count end
  print(table.concat({
    "measured", worker:get("sent"), summary.requests, failed, summary.duration,
    latency:percentile(50), latency:percentile(99)
  }, " "))
end
"#;

/// An installed wrk, with its script.
#[derive(Debug)]
pub(super) struct Wrk {
    script: PathBuf,
}

/// The requests for one instance.
#[derive(Debug)]
pub(super) struct Load<'a> {
    pub(super) port: u16,
    pub(super) path: &'a str,
    pub(super) cookies: Cookies<'a>,
    pub(super) connections: usize,
    pub(super) seconds: u32,
}

/// The cookies of the requests, in the order in which they are sent.
#[derive(Debug)]
pub(super) enum Cookies<'a> {
    None,
    Repeated(&'a [String]),
    /// The run fails if these do not suffice.
    Once(&'a [String]),
}

/// The result of a run in which every request has succeeded. Latencies are in microseconds.
#[derive(Debug)]
pub(super) struct Measured {
    /// The number of requests, including those that were in flight at the end.
    pub(super) sent: usize,
    /// Requests per second.
    pub(super) rate: f64,
    pub(super) median: f64,
    pub(super) p99: f64,
}

impl Wrk {
    pub(super) fn prepare(scratch: &Path) -> Result<Wrk> {
        devts_harness::run(Command::new(PROGRAM).arg("--version"))
            .map_err(|error| format!("{error}. Install it, for example with `apt install {PROGRAM}`"))?;
        let script = scratch.join("requests.lua");
        std::fs::write(&script, SCRIPT)?;
        Ok(Wrk { script })
    }

    /// Runs the loads at the same time.
    pub(super) fn run<'a>(&self, loads: impl Iterator<Item = Load<'a>>) -> Result<Vec<Measured>> {
        let loads: Vec<_> = loads.collect();
        // All files are written first, so that the processes start together.
        let commands = loads.iter().map(|load| self.command(load)).collect::<Result<Vec<_>>>()?;
        let start = |mut command| Child::start_with_stderr(PROGRAM, &mut command, Stdio::inherit());
        let processes = commands.into_iter().map(start).collect::<Result<Vec<_>, _>>()?;
        loads.iter().zip(processes).map(|(load, process)| finish(load, process)).collect()
    }

    fn command(&self, load: &Load<'_>) -> Result<Command> {
        let file = self.script.with_file_name(format!("cookies-{}", load.port));
        let cookies = match load.cookies {
            Cookies::None => &[],
            Cookies::Repeated(cookies) | Cookies::Once(cookies) => cookies,
        };
        std::fs::write(&file, cookies.join("\n"))?;
        let mut command = Command::new(PROGRAM);
        command.args(["--threads", "1", "--connections", &load.connections.to_string()]);
        command.args(["--duration", &load.seconds.to_string(), "--script"]).arg(&self.script);
        command.arg(format!("http://127.0.0.1:{}{}", load.port, load.path)).arg("--").arg(file);
        Ok(command)
    }
}

/// Waits for the result. A failed request is an error, because a failure can be faster than a success.
fn finish(load: &Load<'_>, process: Child) -> Result<Measured> {
    let numbers = loop {
        if let Some(numbers) = process.stdout().next_line()?.strip_prefix("measured ") {
            break numbers.split(' ').map(str::parse).collect::<Result<Vec<f64>, _>>()?;
        }
    };
    let [sent, responses, failed, microseconds, median, p99] = numbers[..] else {
        return Err(format!("cannot read the result of {PROGRAM}: {numbers:?}").into());
    };
    let path = load.path;
    let sent = sent as usize;
    if matches!(load.cookies, Cookies::Once(cookies) if cookies.len() < sent) {
        return Err(format!("cannot measure {path}: there were too few sessions for {sent} requests").into());
    }
    if failed > 0.0 || responses == 0.0 {
        return Err(format!("cannot measure {path}: {responses} responses, and {failed} errors").into());
    }
    Ok(Measured { sent, rate: responses / microseconds * 1e6, median, p99 })
}
