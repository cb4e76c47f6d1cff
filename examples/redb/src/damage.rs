//! Checks that a machine refuses to open a file in which a bit of a value has flipped.

use devts::{Process, Result};
use devts_store::{At, DiskMachine};
use std::path::Path;
use std::time::Duration;

const VALUE: &str = "the balance is 100";

/// Stores a value with `command`, and damages it in the `file` of the machine's directory.
pub(crate) fn assert_damage_is_refused<M: DiskMachine>(
    open: impl Fn(&Path) -> Result<M>,
    file: &str,
    command: impl Fn(String) -> M::Command,
) -> Result {
    let temporary = Process::temporary()?;
    let directory = temporary.path("machine")?;
    let file = directory.join(file);
    let mut machine = open(&directory)?;
    machine.apply(vec![(command(VALUE.into()), At::new(1, Duration::ZERO))], b"applied")?;
    machine.sync()?;
    // A copy of the open file is what a kill would leave behind.
    let killed = std::fs::read(&file)?;
    drop(machine);
    let stopped = std::fs::read(&file)?;

    for (exit, mut content) in [("a kill", killed), ("a stop", stopped)] {
        std::fs::write(&file, &content)?;
        assert_eq!(open(&directory)?.applied()?.as_deref(), Some(&b"applied"[..]), "after {exit}");

        let at = content.windows(VALUE.len()).position(|window| window == VALUE.as_bytes());
        content[at.expect("the file contains the value") + VALUE.len() - 1] ^= 1;
        std::fs::write(&file, &content)?;
        let error = open(&directory).err().map(|error| error.to_string());
        assert!(error.as_ref().is_some_and(|error| error.contains("corrupted")), "after {exit}: {error:?}");
    }
    Ok(())
}
