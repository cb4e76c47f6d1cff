//! Parses the command line of `web`.

use crate::Result;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

pub(super) const HELP: &str = "\
devts-bench web: compares three devts processes with Redis, on loopback. It needs redis-server in PATH

--quick         run three short rounds per workload instead of five longer ones
--sessions N    number of sessions [default: 200000]
--only A,B      run only these workloads: sliding, read, touch, login, memory, session-store, rate-limit,
                queue, subscribers
--dir PATH      where to keep the data of the queues. Choose a real disk [default: the temporary directory]
--svg PATH      also plot the ratios";

/// A workload that `--only` can select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Workload {
    Sliding,
    Read,
    Touch,
    Login,
    Memory,
    SessionStore,
    RateLimit,
    Queue,
    Subscribers,
}

impl Workload {
    fn parse(name: &str) -> Result<Workload> {
        Ok(match name {
            "sliding" => Workload::Sliding,
            "read" => Workload::Read,
            "touch" => Workload::Touch,
            "login" => Workload::Login,
            "memory" => Workload::Memory,
            "session-store" => Workload::SessionStore,
            "rate-limit" => Workload::RateLimit,
            "queue" => Workload::Queue,
            "subscribers" => Workload::Subscribers,
            _ => return Err(format!("unknown workload {name:?}, see web --help").into()),
        })
    }
}

/// The options of a run.
#[derive(Debug)]
pub(super) struct Options {
    pub(super) quick: bool,
    pub(super) sessions: u64,
    pub(super) directory: PathBuf,
    pub(super) svg: Option<PathBuf>,
    only: Option<Vec<Workload>>,
}

impl Options {
    /// Parses the arguments. Returns `None` for `--help`.
    pub(super) fn parse(arguments: &[String]) -> Result<Option<Options>> {
        let directory = std::env::temp_dir();
        let mut options = Options { quick: false, sessions: 200_000, directory, svg: None, only: None };
        let mut rest = arguments.iter();
        while let Some(flag) = rest.next() {
            let mut value = || rest.next().ok_or_else(|| format!("{flag} requires a value, see web --help"));
            match flag.as_str() {
                "--quick" => options.quick = true,
                "--sessions" => {
                    let sessions = value()?.parse::<NonZeroU64>();
                    options.sessions = sessions.map_err(|error| format!("invalid {flag}: {error}"))?.get();
                }
                "--only" => {
                    options.only = Some(value()?.split(',').map(Workload::parse).collect::<Result<_>>()?);
                }
                "--dir" => options.directory = value()?.into(),
                "--svg" => options.svg = Some(value()?.into()),
                "--help" | "-h" => return Ok(None),
                _ => return Err(format!("unknown option {flag}, see web --help").into()),
            }
        }
        Ok(Some(options))
    }

    pub(super) fn runs(&self, workload: Workload) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(&workload))
    }

    /// Returns how often each side is measured per workload.
    pub(super) fn rounds(&self) -> u64 {
        if self.quick { 3 } else { 5 }
    }

    /// Returns for how long the tasks of a round make calls.
    pub(super) fn round_time(&self) -> Duration {
        Duration::from_millis(if self.quick { 200 } else { 600 })
    }
}
