//! The `transfer` example: the memory that both ends of a large state transfer need.

use crate::process::{Directory, Process, Runtime};

/// MiB that a process needs besides the state: event histories, buffers and the program.
const OVERHEAD: usize = 48;

#[test]
fn a_state_transfer_needs_memory_for_the_state_and_one_encoding() {
    let directory = Directory::new("transfer");
    for runtime in [Runtime::Smol, Runtime::Tokio] {
        let mut donor = Process::start(runtime, "transfer", &["96"], directory.path());
        assert!(donor.wait_end().success());
        donor.wait_out(" events since then, 0 lost or twice");
        for process in ["joiner: ", "donor: "] {
            let line = donor.wait_out(process);
            let most = line.strip_suffix(" MiB at most in memory").and_then(|line| line.rsplit(' ').next());
            let most: usize =
                most.and_then(|most| most.parse().ok()).expect("the peak memory is in the output");
            assert!((96..2 * 96 + OVERHEAD).contains(&most), "{line}");
        }
    }
}
