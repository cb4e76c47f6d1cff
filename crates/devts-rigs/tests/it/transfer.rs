//! Checks the peak memory of the donor and the joiner during a large state transfer.

/// The memory in MiB that a process may use in addition to the state, for event histories, buffers and code.
const OVERHEAD: usize = 48;

#[test]
#[ignore = "slow"]
fn a_state_transfer_needs_memory_for_the_state_and_one_encoding() {
    for runtime in ["smol", "tokio"] {
        let mut rig = crate::rig("transfer");
        let (succeeded, text) = crate::run(rig.arg("96").env("DEVTS_RUNTIME", runtime));
        assert!(succeeded && text.contains(" events since then, 0 lost or duplicated"), "{runtime}: {text}");
        for process in ["joiner: ", "donor: "] {
            let line = text.lines().find(|line| line.starts_with(process)).expect("both processes report");
            let peak = line.strip_suffix(" MiB peak memory").and_then(|line| line.rsplit(' ').next());
            let peak: usize =
                peak.and_then(|peak| peak.parse().ok()).expect("the peak memory is in the output");
            assert!((96..2 * 96 + OVERHEAD).contains(&peak), "{runtime}: {line}");
        }
    }
}
