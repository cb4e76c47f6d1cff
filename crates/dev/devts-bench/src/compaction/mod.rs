//! Measures a three-process `Store` whose `Machine` is a large map of structs, at full load: what its
//! compactions cost in CPU time, latency, memory and disk space.
//!
//! Each [`member`] is a child process with a third of the writers. This process only observes them, through
//! `/proc`, so the benchmark needs Linux.

mod cpu;
mod disk_space;
pub(crate) mod member;
mod phases;
mod protocol;
mod records;
mod report;
mod writers;

use crate::Result;
use crate::flags::{Flags, Subcommand};
use devts_harness::Directory;
use phases::Scenario;
use protocol::MapKind;
use std::num::{NonZeroU32, NonZeroU64};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) const SUBCOMMAND: Subcommand =
    Subcommand { name: "compaction", arguments: "DIRECTORY", help: HELP, run };

/// The timeout for each response, and for each wait for the members.
const TIMEOUT: Duration = Duration::from_secs(600);

const HELP: &str = "\
updates a large map of structs, with 1024 writes in flight

--mb N,N         the encoded sizes of the state, in MB [default: 50,500]
--maps NAME,NAME the types of the map [default: btree,hash]
--seconds S      measure for at least this long [default: 40]
--compactions N  measure whole cycles from one compaction to the next, and at least this many [default: 3]
                   0: measure for exactly --seconds, as soon as the state is filled
--baseline PATH  also measure the members of this build of devts-bench";

fn run(flags: &Flags) -> Result {
    let parent: PathBuf = flags.required("DIRECTORY")?;
    let sizes: Vec<NonZeroU32> = flags.list("--mb", "50,500")?;
    let maps: Vec<MapKind> = flags.list("--maps", "btree,hash")?;
    let min_duration = Duration::from_secs(flags.get("--seconds")?.map_or(40, NonZeroU64::get));
    let min_compactions = flags.get("--compactions")?.unwrap_or(3);
    let mut builds = Vec::from_iter(flags.get::<PathBuf>("--baseline")?.map(|path| ("baseline", path)));
    builds.push(("this build", std::env::current_exe()?));
    if !cfg!(target_os = "linux") {
        return Err("cannot measure compactions on this system, because that needs Linux's /proc".into());
    }

    for megabytes in sizes {
        for &map in &maps {
            let scenario = Scenario { megabytes: megabytes.get().into(), map, min_duration, min_compactions };
            compare(&scenario, &builds, &parent)?;
        }
    }
    Ok(())
}

/// Runs a scenario with each build, and prints their figures side by side.
fn compare(scenario: &Scenario, builds: &[(&str, PathBuf)], parent: &Path) -> Result {
    let title = format!("{} MB in a `{}`", scenario.megabytes, scenario.map.type_name());
    let mut columns = Vec::new();
    for (build, program) in builds {
        eprintln!("{title}, {build}");
        let directory = Directory::within(parent, "compaction")?;
        // The links in `/proc` show canonical paths.
        columns.push((*build, scenario.measure(program, &directory.path().canonicalize()?)?));
    }
    report::print(&title, &columns);
    Ok(())
}
