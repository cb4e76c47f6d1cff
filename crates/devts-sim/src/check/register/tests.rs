//! Tests the checker on linearizable and non-linearizable histories, and compares it with a brute-force
//! search.

use super::search::{Call, Effect, SearchResult, calls, search};
use super::*;
use proptest::prelude::*;
use std::time::Duration;

fn at(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A history of a single key, with shorthand methods for recording operations.
struct Register(History);

impl Register {
    fn new() -> Register {
        Register(History::new())
    }

    fn write(&self, value: u64, called: u64, returned: u64) -> &Register {
        self.0.write("n1", "x", value, at(called)).returned(at(returned));
        self
    }

    fn write_lost(&self, value: u64, called: u64) -> &Register {
        drop(self.0.write("n2", "x", value, at(called)));
        self
    }

    fn read(&self, value: u64, called: u64, returned: u64) -> &Register {
        self.0.read("n3", "x", at(called)).read(at(returned), value);
        self
    }

    fn nothing(&self, called: u64, returned: u64) -> &Register {
        self.0.read("n3", "x", at(called)).read_nothing(at(returned));
        self
    }

    fn set(&self, expected: Option<u64>, new: u64, done: bool, called: u64, returned: u64) -> &Register {
        self.0.compare_and_set("n4", "x", expected, new, at(called)).returned(at(returned), done);
        self
    }

    fn linearizable(&self) -> bool {
        let verdict = self.0.check();
        assert!(!matches!(verdict, Linearizability::Undecided { .. }), "{verdict}");
        verdict.is_linearizable()
    }

    fn text(&self) -> String {
        self.0.check().to_string()
    }
}

#[test]
fn history_without_writes_only_allows_empty_reads() {
    assert!(Register::new().linearizable());
    assert!(Register::new().nothing(0, 1).linearizable());
    assert!(!Register::new().read(1, 0, 1).linearizable(), "the value was never written");
}

#[test]
fn sequential_operations_are_linearizable() {
    assert!(Register::new().write(1, 0, 1).read(1, 2, 3).write(2, 4, 5).read(2, 6, 7).linearizable());
    assert!(!Register::new().write(1, 0, 1).nothing(2, 3).linearizable());
}

#[test]
fn stale_read_is_minimized_to_three_operations() {
    let register = Register::new();
    register.write(7, 0, 5).read(7, 6, 8).write(1, 10, 20).read(1, 21, 22).write(2, 30, 40).read(2, 41, 42);
    register.read(1, 1500, 1510).read(2, 1520, 1530).write(3, 1600, 1610).read(3, 1620, 1630);
    let expected = "key \"x\" is not linearizable: these 3 operations, 0.010s to 1.510s, fit no order
  0.010s..0.020s  n1  write 1  done
  0.030s..0.040s  n1  write 2  done
  1.500s..1.510s  n3  read     1";
    assert_eq!(register.text(), expected);
}

#[test]
fn concurrent_writes_must_be_observed_in_a_single_order() {
    assert!(Register::new().write(1, 0, 10).write(2, 5, 15).read(1, 20, 25).linearizable());
    assert!(Register::new().write(1, 0, 10).write(2, 5, 15).read(2, 20, 25).linearizable());
    let both = Register::new();
    both.write(1, 0, 10).write(2, 5, 15).read(1, 20, 25).read(2, 30, 35);
    assert!(!both.linearizable());
    let during = Register::new();
    during.write(1, 0, 100).nothing(10, 20).read(1, 30, 40);
    assert!(during.linearizable());
    during.nothing(50, 60);
    assert!(!during.linearizable(), "a write that has been observed has taken effect");
}

#[test]
fn operations_with_equal_timestamps_keep_their_recorded_order() {
    assert!(!Register::new().write(1, 5, 5).nothing(5, 5).linearizable());
    assert!(Register::new().nothing(5, 5).write(1, 5, 5).linearizable());
}

#[test]
fn lost_update_is_not_linearizable() {
    let register = Register::new();
    register.write(1, 0, 1).set(Some(1), 2, true, 10, 20).set(Some(1), 3, true, 11, 21);
    let expected = "key \"x\" is not linearizable: these 3 operations, 0.000s to 0.021s, fit no order
  0.000s..0.001s  n1  write 1     done
  0.010s..0.020s  n4  set 2 if 1  done
  0.011s..0.021s  n4  set 3 if 1  done";
    assert_eq!(register.text(), expected);
    assert!(
        Register::new()
            .write(1, 0, 1)
            .set(Some(1), 2, true, 10, 20)
            .set(Some(1), 3, false, 11, 21)
            .linearizable()
    );
    assert!(Register::new().set(None, 1, true, 0, 1).set(None, 2, false, 2, 3).read(1, 4, 5).linearizable());
    assert!(
        !Register::new().write(1, 0, 1).set(Some(1), 2, false, 10, 20).linearizable(),
        "the value was 1, so the compare-and-set had to succeed"
    );
}

#[test]
fn write_with_unknown_outcome_takes_effect_at_most_once() {
    let register = Register::new();
    register.write(1, 0, 1).write_lost(2, 10).read(1, 20, 30);
    assert!(register.linearizable());
    register.read(2, 1000, 1010);
    assert!(register.linearizable());
    register.write(3, 2000, 2010).read(3, 2020, 2030);
    assert!(register.linearizable());
    register.read(2, 3000, 3010);
    let expected = "key \"x\" is not linearizable: these 4 operations, 0.010s to 3.010s, fit no order
  0.010s..?       n2  write 2  unknown
  1.000s..1.010s  n3  read     2
  2.000s..2.010s  n1  write 3  done
  3.000s..3.010s  n3  read     2";
    assert_eq!(register.text(), expected);
    let early = Register::new();
    early.read(2, 0, 5).write_lost(2, 10);
    assert!(!early.linearizable(), "a write cannot take effect before it is invoked");
}

#[test]
fn compare_and_set_with_unknown_outcome_may_take_effect() {
    for (found, linearizable) in [(1, true), (2, true), (3, false)] {
        let register = Register::new();
        register.write(1, 0, 1);
        drop(register.0.compare_and_set("n4", "x", Some(1), 2, at(5)));
        register.read(found, 10, 20);
        assert_eq!(register.linearizable(), linearizable, "{found}");
    }
    let register = Register::new();
    register.write(1, 0, 1);
    drop(register.0.compare_and_set("n4", "x", Some(9), 2, at(5)));
    assert!(
        !register.read(2, 10, 20).linearizable(),
        "the value was not 9, so the compare-and-set had no effect"
    );
}

#[test]
fn refused_operations_have_no_effect() {
    let register = Register::new();
    register.0.write("n1", "x", 1, at(0)).refused(at(1));
    register.0.compare_and_set("n1", "x", None::<u64>, 2, at(2)).refused(at(3));
    assert!(register.nothing(4, 5).linearizable());
    assert!(!register.read(1, 6, 7).linearizable());
}

#[test]
fn a_removed_key_has_no_value() {
    let register = Register::new();
    register.write(1, 0, 1);
    register.0.remove("n1", "x", at(2)).returned(at(3));
    assert!(register.nothing(4, 5).linearizable());
    assert!(!register.read(1, 6, 7).linearizable());
    assert!(register.text().contains("remove  "), "{}", register.text());
}

#[test]
fn keys_are_checked_independently() {
    let history = History::new();
    for key in ["a", "b", "c"] {
        history.write("n1", key, key, at(0)).returned(at(1));
        history.read("n2", key, at(2)).read(at(3), if key == "b" { "a" } else { key });
    }
    let Linearizability::Violated(violation) = history.check() else {
        panic!("key b should violate linearizability")
    };
    assert_eq!((violation.key.as_str(), violation.operations.len(), history.len()), ("b", 1, 6));
}

#[test]
fn search_is_undecided_when_it_reaches_the_state_limit() {
    let register = Register::new();
    let held: Vec<Writing> = (100..112).map(|value| register.0.write("n1", "x", value, at(200))).collect();
    held.into_iter().for_each(|write| write.returned(at(300)));
    register.read(100, 400, 500).read(101, 600, 700);
    let verdict = register.0.check_within(1_000);
    assert!(matches!(verdict, Linearizability::Undecided { operations: 14, states: 1_000, .. }), "{verdict}");
    assert!(!verdict.is_linearizable());
    let decided = register.0.check().to_string();
    assert!(decided.contains("these 4 operations"), "{decided}");
}

#[test]
fn a_long_history_with_many_lost_writes_is_checked() {
    let register = Register::new();
    let history = &register.0;
    for round in 0..2_000u64 {
        let start = at(round * 10);
        if round % 7 == 0 {
            drop(history.write("n9", "x", 1_000_000 + round, start));
        }
        let one = history.write("n1", "x", 2 * round, start);
        let other = history.write("n2", "x", 2 * round + 1, start);
        let read = history.read("n3", "x", start);
        one.returned(start + at(5));
        other.returned(start + at(6));
        read.read(start + at(7), 2 * round + round % 2);
        history.read("n3", "x", start + at(8)).read(start + at(9), 2 * round + round % 2);
    }
    assert!(register.linearizable());
    register.read(1_000_000, 30_000, 30_001).read(5, 30_002, 30_003);
    let text = register.text();
    assert!(text.lines().count() < 10, "{text}");
}

// ---- comparison with a brute-force search -----------------------------------------------------------------

#[derive(Clone, Debug)]
struct Drawn {
    kind: u8,
    value: u64,
    other: u64,
    called: u64,
    lasts: u64,
}

fn drawn() -> impl Strategy<Value = Drawn> {
    (0..8u8, 0..3u64, 0..3u64, 0..12u64, 0..6u64).prop_map(|(kind, value, other, called, lasts)| Drawn {
        kind,
        value,
        other,
        called,
        lasts,
    })
}

/// Builds an operation from generated parameters. Value 0 means that the key is absent, and `index` breaks
/// timestamp ties as in a real history.
fn operation(index: usize, drawn: &Drawn) -> Operation {
    let value = |value: u64| (value > 0).then(|| value.to_string());
    let compare = Action::CompareAndSet { expected: value(drawn.value), new: (drawn.other + 1).to_string() };
    let (action, outcome) = match drawn.kind {
        0 | 1 => (Action::Write(value(drawn.value)), Outcome::Done),
        2 => (Action::Write(value(drawn.value)), Outcome::Unknown),
        3 | 4 => (Action::Read, Outcome::Found(value(drawn.value))),
        5 => (compare, Outcome::Compared(true)),
        6 => (compare, Outcome::Compared(false)),
        _ => (compare, Outcome::Unknown),
    };
    let returned = (outcome != Outcome::Unknown).then(|| at(drawn.called + drawn.lasts));
    let steps = (2 * index as u64, 2 * index as u64 + 1);
    let client = "n1".to_owned();
    let key = "x".to_owned();
    Operation { client, key, action, called: at(drawn.called), returned, outcome, steps }
}

/// Returns whether any order of the remaining operations explains their results, by trying every order.
fn any_order(operations: &[Operation], rest: &[usize], value: Option<&str>) -> bool {
    let certain = |index: &usize| operations[*index].returned.is_some();
    if !rest.iter().any(certain) {
        return true;
    }
    rest.iter().any(|index| {
        let operation = &operations[*index];
        let moment = (operation.called, operation.steps.0);
        let returned = |other: &usize| operations[*other].returned.map(|at| (at, operations[*other].steps.1));
        let first = rest.iter().filter_map(returned).all(|returned| moment < returned);
        let fewer: Vec<usize> = rest.iter().copied().filter(|other| other != index).collect();
        let after = match (&operation.action, &operation.outcome) {
            (Action::Write(new), _) => Some(new.as_deref()),
            (Action::Read, outcome) => {
                (*outcome == Outcome::Found(value.map(str::to_owned))).then_some(value)
            }
            (Action::CompareAndSet { expected, .. }, Outcome::Compared(false)) => {
                (expected.as_deref() != value).then_some(value)
            }
            (Action::CompareAndSet { expected, new }, _) => {
                (expected.as_deref() == value).then_some(Some(new.as_str()))
            }
        };
        first && after.is_some_and(|after| any_order(operations, &fewer, after))
    })
}

fn answer(operations: &[Operation]) -> SearchResult {
    search(&calls(operations), &mut 1_000_000)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn search_agrees_with_brute_force(drawn in prop::collection::vec(drawn(), 1..8)) {
        let operations: Vec<Operation> = drawn.iter().enumerate().map(|(index, drawn)| operation(index, drawn)).collect();
        let all: Vec<usize> = (0..operations.len()).collect();
        let linearizable = any_order(&operations, &all, None);
        prop_assert_eq!(answer(&operations), if linearizable { SearchResult::Linearizable } else { SearchResult::NotLinearizable });
        if !linearizable {
            let window = window::shortest(&calls(&operations), 1_000_000);
            prop_assert!(!any_order(&operations, &window, None), "the counterexample is not linearizable");
            let shown: Vec<Call> = calls(&operations).into_iter().filter(|call| window.contains(&call.index)).collect();
            let looks = shown.iter().filter(|call| matches!(call.effect, Effect::Read(_)));
            for look in looks {
                let fewer: Vec<usize> = window.iter().copied().filter(|index| *index != look.index).collect();
                prop_assert!(any_order(&operations, &fewer, None), "every read in the counterexample is necessary");
            }
        }
    }
}
