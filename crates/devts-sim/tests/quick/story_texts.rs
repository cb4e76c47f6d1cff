//! Tests the deprecated scenario parser.
#![expect(deprecated, reason = "the deprecated parser is still public")]

use devts_sim::story::{Action, Expectation, Setting, Story};
use devts_sim::{Fault, MachineId};

const TEXT: &str = "nodes 3
lasts 2m
seeds 4
set history 1 MiB
every 1s from 2s until 9s everybody but n2 emits 5 times 64 KiB
every 1s n1 sends everybody
at 1s n1 asks n2 9 times within 2s
at 2s n4 joins through n1,nobody as n2
at 3s n3 stops reading
at 4s n1 leaves
at 5s kill n3
by 9s n2 sees n3 failed
by 9s n2 sees only n2
never after 5s anybody is told gap of n1
at most 4 view changes at n2 after 9s per minute
at the end every event was handled once or told missing by n2
at the end every send arrived or was told
at the end every request of n1 was answered within 5s";

#[test]
fn scenario_parser_accepts_bom_crlf_and_upper_case() {
    let plain = Story::parse(TEXT).unwrap();
    assert_eq!((plain.nodes, plain.machines, plain.seeds, plain.lasts.as_secs()), (3, 4, 4, 120));
    assert_eq!(plain.settings, [Setting::History(1 << 20)]);
    assert_eq!(plain.steps[6].is.action, Action::Faults(vec![Fault::kill(MachineId(2))]));
    assert!(matches!(plain.expectations[3].is, Expectation::AtMost { count: 4, per_minute: true, .. }));

    let saved = Story::parse(&format!("\u{feff}{}", TEXT.to_uppercase().replace('\n', "\r\n"))).unwrap();
    assert!(saved.steps.iter().map(|line| &line.is).eq(plain.steps.iter().map(|line| &line.is)));
    assert!(
        saved.expectations.iter().map(|line| &line.is).eq(plain.expectations.iter().map(|line| &line.is))
    );
}

#[test]
fn invalid_scenario_line_is_reported() {
    for (line, reason) in [
        ("at 10s n2 emitts", "did you mean `emits`?"),
        ("at 8s heal", "8s is before 9s in the line above"),
        ("never anybody sees n3 failed", "line 12"),
        ("nodes 3", "line 1"),
    ] {
        let error = Story::parse(&format!("{TEXT}\n{line}")).unwrap_err();
        assert!(error.line == 19 && error.reason.to_string().contains(reason), "{error}");
    }
}
