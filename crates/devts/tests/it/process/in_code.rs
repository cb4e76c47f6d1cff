//! A process that is configured in code, and the one variable that it reads.

use super::Cache;
use crate::sim::child;
use devts::{Process, Result};
use devts_fixtures::with_world;

#[test]
#[expect(clippy::print_stdout, reason = "the child reports to its parent")]
fn skipped_commands_add_up_and_an_invalid_variable_is_ignored() -> Result {
    if child::is_child() {
        let outcome = with_world(1, async |world| {
            let process = Process::new(()).with_runtime(world.machine("n1"));
            let first = process.join(Cache).skip_commands([1]).await?;
            let later = process.join(Cache).name("later").skip_commands([2]).await?;
            let script = Process::new(first.address()).with_runtime(world.machine("n2"));
            let guest = script.join_as_guest(Cache).await?;
            println!("skips {:?} and {:?}", later.skipped_commands(), guest.skipped_commands());
            Result::Ok(())
        });
        return outcome;
    }
    let test = "process::in_code::skipped_commands_add_up_and_an_invalid_variable_is_ignored";
    for (value, expected) in
        [("00000000000000ff", "skips [2, 1, 255] and [255]"), ("x", "skips [2, 1] and []")]
    {
        let (has_passed, output) = child::run(test, ("DEVTS_SKIP", value));
        assert!(has_passed && output.contains(expected), "{output}");
    }
    Ok(())
}

#[test]
fn missing_data_directory_names_the_method() {
    let error = Process::new("a:2233").path("store").unwrap_err().to_string();
    assert!(error.contains("with_data") && !error.contains("DEVTS_"), "{error}");
}
