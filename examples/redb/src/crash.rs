//! Checks that redb can reopen the file of a killed program without scanning it.

use devts::{Process, Result};
use devts_store::{DiskMachine, Snapshot};
use redb::{Database, RepairSession};
use std::path::Path;

/// Calls each method that writes, and checks the `file` in the machine's directory after each call.
pub(crate) fn assert_no_repair_scan<M: DiskMachine>(open: impl Fn(&Path) -> Result<M>, file: &str) -> Result {
    let temporary = Process::temporary()?;
    let directory = temporary.path("machine")?;
    let copy = temporary.data_dir()?.join("copy");
    // A copy of the open file is what a kill would leave behind.
    let check = |step: &str| -> Result {
        std::fs::copy(directory.join(file), &copy)?;
        let reopened = Database::builder().set_repair_callback(RepairSession::abort).open(&copy);
        assert!(reopened.is_ok(), "a crash after {step} needs a repair: {reopened:?}");
        Ok(())
    };
    let mut machine = open(&directory)?;
    check("the first start")?;
    machine.apply(Vec::new(), b"applied")?;
    check("`apply`")?;
    machine.sync()?;
    check("`sync`")?;
    machine.install(Snapshot::new(std::iter::empty()), b"installed")?;
    check("`install`")?;
    drop(machine);
    let _machine = open(&directory)?;
    check("a restart")
}
