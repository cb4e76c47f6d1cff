//! Where a member of a [`Fleet`] runs, for the benchmarks that configure their nodes in code.

use crate::Result;
use devts::{Builder, Node};
use devts_harness::{Fleet, Logs};
use devts_rt::Runtime;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The number of members that found a cluster.
pub(crate) const MEMBERS: usize = 3;

/// Starts all members but the first, which the caller runs in its own process.
pub(crate) fn start_peers(directory: &Path, arguments: &[&str]) -> Result<Fleet> {
    let mut fleet = Fleet::new(directory, MEMBERS, Logs::Inherited)?;
    let program = std::env::current_exe()?;
    (1..MEMBERS).try_for_each(|index| fleet.start(index, &program, arguments))?;
    Ok(fleet)
}

pub(crate) struct Place {
    pub(crate) index: usize,
    pub(crate) directory: PathBuf,
    /// The addresses of the founders, separated by commas.
    pub(crate) seeds: String,
    pub(crate) advertised: SocketAddr,
    /// Differs from the advertised address if a proxy listens there.
    pub(crate) bound: SocketAddr,
}

impl Place {
    /// Returns the place of this process, which a fleet has started.
    pub(crate) fn from_env() -> Result<Place> {
        Place::read(|name| std::env::var_os(name))
    }

    /// Returns the place of a member that runs in the benchmark's own process.
    pub(crate) fn of(fleet: &Fleet, index: usize) -> Result<Place> {
        Place::read(|name| fleet.variables(index).get(name).cloned())
    }

    fn read(variable: impl Fn(&str) -> Option<OsString>) -> Result<Place> {
        let required = |name| variable(name).ok_or_else(|| format!("a member needs {name}"));
        let text = |name| required(name).map(|value| value.to_string_lossy().into_owned());
        Ok(Place {
            index: text("FLEET_INDEX")?.parse()?,
            directory: required("DEVTS_DATA")?.into(),
            seeds: text("DEVTS_SEEDS")?,
            advertised: text("DEVTS_ADVERTISE").or_else(|_| text("DEVTS_BIND"))?.parse()?,
            bound: text("DEVTS_BIND")?.parse()?,
        })
    }

    pub(crate) fn join<N: Node>(&self, node: N, runtime: &Arc<dyn Runtime>) -> Builder<N> {
        let node = devts::join(&*self.seeds, node).expect(MEMBERS).bind(self.bound);
        node.advertise(self.advertised).runtime(runtime.clone())
    }
}
