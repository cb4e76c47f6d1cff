//! Checks the peak memory of the donor and the joiner during a large state transfer.

/// The memory in MiB that a process may use in addition to the state, for event histories and buffers. Code
/// is not counted, because its size depends on the other rigs in the binary.
const OVERHEAD: usize = 33;

#[test]
#[ignore = "slow"]
fn a_state_transfer_needs_memory_for_the_state_and_one_encoding() {
    for runtime in ["smol", "tokio"] {
        let mut rig = crate::rig("transfer");
        let (succeeded, text) = crate::run(rig.arg("96").env("DEVTS_RUNTIME", runtime));
        assert!(succeeded && text.contains(" events since then, 0 lost or duplicated"), "{runtime}: {text}");
        for process in ["joiner: ", "donor: "] {
            let line = text.lines().find(|line| line.starts_with(process)).expect("both processes report");
            let peak = number_before(line, " MiB peak memory") - number_before(line, " MiB of code");
            assert!((96..2 * 96 + OVERHEAD).contains(&peak), "{runtime}: {line}");
        }
    }
}

fn number_before(line: &str, unit: &str) -> usize {
    let number = line.split_once(unit).and_then(|(start, _)| start.rsplit(' ').next()?.parse().ok());
    number.unwrap_or_else(|| panic!("no number precedes {unit:?} in {line:?}"))
}
