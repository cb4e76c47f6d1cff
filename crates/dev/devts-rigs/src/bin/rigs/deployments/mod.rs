//! `deployments ROUNDS BURNERS`: upgrades and replaces three busy instances of `Services` with streams, while
//! `BURNERS` threads saturate the CPU.
//!
//! Each round starts a cluster, upgrades one instance after another to a release with a new machine command,
//! replaces all three at once by instances with empty disks, and stops the cluster. Like a platform, the rig
//! waits only for `can_serve()`. The exit code is 0 if every instance exits successfully, on request and
//! within 30 s, and if after each deployment every store has a quorum and all acknowledged data.
//!
//! ```sh
//! cargo run --release -p devts-rigs -- deployments 10 $((2 * $(nproc)))
//! ```

mod instance;
mod platform;
mod releases;

use crate::Rig;
use devts::Result;
use devts_examples::{argument, say};
use platform::Platform;
use releases::{First, Release, Second};
use std::path::Path;
use std::process::Termination;

pub(crate) const RIG: Rig =
    Rig { name: "deployments", arguments: "ROUNDS BURNERS", main: || main().report() };

const OLD: [usize; 3] = [0, 1, 2];
const NEW: [usize; 3] = [3, 4, 5];

fn main() -> Result {
    match std::env::args().nth(2).as_deref() {
        Some(First::FLAG) => instance::run::<First>(),
        Some(Second::FLAG) => instance::run::<Second>(),
        _ => run_rounds(argument(2, "the number of rounds")?, argument(3, "the number of CPU burners")?),
    }
}

fn run_rounds(rounds: usize, burners: usize) -> Result {
    for _ in 0..burners {
        std::thread::spawn(|| {
            loop {
                std::hint::spin_loop()
            }
        });
    }
    let directory = std::env::temp_dir().join(format!("devts-deployments-{}", std::process::id()));
    say(format_args!("the data and logs are in {}", directory.display()));
    for round in 1..=rounds {
        std::fs::create_dir(&directory)?;
        say(format_args!("round {round}: {}", upgrade_and_replace(&directory)?));
        std::fs::remove_dir_all(&directory)?;
    }
    Ok(())
}

/// Runs one round, and returns its summary.
fn upgrade_and_replace(directory: &Path) -> Result<String> {
    let mut platform = Platform::new(directory, OLD.len() + NEW.len())?;
    platform.start::<First>(&OLD)?;
    platform.check()?;
    for host in OLD {
        platform.stop(&[host])?;
        platform.start::<Second>(&[host])?;
    }
    platform.check()?;
    platform.start::<Second>(&NEW)?;
    let replacement = platform.stop(&OLD)?;
    let writes = platform.check()?;
    let shutdown = platform.stop(&NEW)?;
    Ok(format!(
        "all {writes} acknowledged writes are kept; the replaced instances stopped in {replacement:.1?}, and the \
         whole cluster in {shutdown:.1?}"
    ))
}
