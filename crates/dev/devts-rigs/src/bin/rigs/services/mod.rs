//! `services [OLD_BINARY [OLD_DEVTS]]`: a rolling upgrade of three instances of `Services`.
//!
//! The instances use sessions, rate limits, presence, topics and job queues all the time. One after another
//! they are replaced by this version, which also has a named map. The exit code is 0 if all [`checks`]
//! pass after every step.
//!
//! `.ci/upgrade` builds the old binary from this same source, which may therefore use only the API of the
//! release.
//!
//! ```sh
//! cargo run -p devts-rigs -- services   # this version stands in for the old binary
//! .ci/upgrade                           # the old binary and `devts` are built from a release
//! ```

mod checks;
mod program;

use crate::Rig;
use crate::parent::{secure, with_fleet};
use checks::{Checks, NAMED_PREFIX};
use devts::{Process, Result};
use devts_examples::say;
use devts_harness::Fleet;
use devts_nodes::Services;
use program::{INSTANCES, INTERVAL};
use std::path::{Path, PathBuf};
use std::process::Termination;

pub(crate) const RIG: Rig =
    Rig { name: "services", arguments: "[OLD_BINARY [OLD_DEVTS]]", main: || main().report() };

#[derive(Clone, Copy, Debug)]
enum Version {
    Old,
    New,
}

fn main() -> Result {
    let mut arguments = std::env::args().skip(2);
    match arguments.next().as_deref() {
        // The old instances only run at the first start. This version needs the option when it stands in.
        Some("--old") => program::run(Services::builder().bootstrap(true), async |_, _| Ok(())),
        Some("--new") => program::run(Services::builder(), write_to_named_map),
        old => {
            let old = old.map_or_else(std::env::current_exe, |old| Ok(old.into()))?;
            let old_devts = arguments.next().map(PathBuf::from);
            with_fleet(RIG.name, INSTANCES, |fleet| upgrade(Checks::new(secure(fleet)?, old_devts), &old))
        }
    }
}

/// Keeps writing keys that must never appear in the unnamed map of either version.
async fn write_to_named_map(process: &Process, services: &Services) -> Result {
    let carts = services.join_map(process, "carts").await?;
    carts.node().clone().spawn(async move {
        loop {
            if let Err(error) = carts.put(format!("{NAMED_PREFIX}ada"), "tea").await {
                log::warn!("cannot write to the named map: {error}");
            }
            carts.node().sleep(INTERVAL).await;
        }
    });
    Ok(())
}

fn upgrade(mut checks: Checks, old: &Path) -> Result {
    let current = std::env::current_exe()?;
    let start = |fleet: &mut Fleet, index, version| match version {
        Version::Old => fleet.start(index, old, &[RIG.name, "--old"]),
        Version::New => fleet.start(index, &current, &[RIG.name, "--new"]),
    };
    (0..INSTANCES).try_for_each(|index| start(&mut checks.fleet, index, Version::Old))?;
    let mut versions = [Version::Old; INSTANCES];
    check(&mut checks, &versions)?;

    for index in 0..INSTANCES {
        checks.fleet.stop(index)?;
        start(&mut checks.fleet, index, Version::New)?;
        versions[index] = Version::New;
        check(&mut checks, &versions)?;
    }
    Ok(())
}

fn check(checks: &mut Checks, versions: &[Version]) -> Result {
    checks.run_all().map_err(|error| devts::Error::msg(format!("with {versions:?}, {error}")))?;
    let jobs = checks.fleet.reports("ran").len();
    say(format_args!("{versions:?}: sessions, limits, presence and topics are shared, {jobs} jobs have run"));
    Ok(())
}
