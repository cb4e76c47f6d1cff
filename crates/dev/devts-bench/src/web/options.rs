//! Parses the command lines of `web`, `http`, `restart` and `traffic`.

use crate::Result;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

/// A workload that `--only` can select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Workload {
    Sliding,
    Read,
    Touch,
    Login,
    Memory,
    RateLimit,
    Queue,
    Streams,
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
            "rate-limit" => Workload::RateLimit,
            "queue" => Workload::Queue,
            "streams" => Workload::Streams,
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
    /// The sizes of the clusters, if the user has chosen them.
    pub(super) instances: Option<Vec<usize>>,
    only: Option<Vec<Workload>>,
}

impl Options {
    /// Parses the arguments of a subcommand, which accepts the options that its `help` lists. For `--help`,
    /// prints that text and returns `None`.
    pub(super) fn parse(arguments: &[String], help: &str, sessions: u64) -> Result<Option<Options>> {
        let directory = std::env::temp_dir();
        let mut options =
            Options { quick: false, sessions, directory, svg: None, instances: None, only: None };
        let mut rest = arguments.iter();
        while let Some(flag) = rest.next() {
            let mut value = || rest.next().ok_or_else(|| format!("{flag} requires a value, see --help"));
            let positive = |text: &str| {
                text.parse().map(NonZeroU64::get).map_err(|error| format!("invalid {flag}: {error}"))
            };
            let is_listed = help.lines().any(|line| line.split(' ').next() == Some(flag));
            match flag.as_str() {
                "--quick" if is_listed => options.quick = true,
                "--sessions" if is_listed => options.sessions = positive(value()?)?,
                "--instances" if is_listed => {
                    let sizes = value()?.split(',').map(|size| Ok(positive(size)?.try_into()?));
                    options.instances = Some(sizes.collect::<Result<_>>()?);
                }
                "--only" if is_listed => {
                    options.only = Some(value()?.split(',').map(Workload::parse).collect::<Result<_>>()?);
                }
                "--dir" if is_listed => options.directory = value()?.into(),
                "--svg" if is_listed => options.svg = Some(value()?.into()),
                "--help" | "-h" => {
                    println!("{help}");
                    return Ok(None);
                }
                _ => return Err(format!("unknown option {flag}, see --help").into()),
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
        Duration::from_millis(if self.quick { 200 } else { 1_500 })
    }
}
