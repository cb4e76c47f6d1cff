//! Stores and evaluates the invariants of a run: closures that must hold always, eventually, or at least
//! once.

use super::failure::Broken;
use super::panics;
use std::collections::BTreeSet;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// The return type of an invariant: `true` or `Ok(())` if the invariant holds.
///
/// The message of an `Err` is included in the failure report.
#[diagnostic::on_unimplemented(
    message = "an invariant must return `bool`, or `Result<(), E>` with an error that describes the violation",
    note = "this closure returns `{Self}`: is there a `;` after its last expression?"
)]
pub trait Verdict {
    /// Converts the value to a `Result` whose error is the message for the report.
    fn verdict(self) -> Result<(), String>;
}

impl Verdict for bool {
    fn verdict(self) -> Result<(), String> {
        if self { Ok(()) } else { Err(String::new()) }
    }
}

impl<E: fmt::Display> Verdict for Result<(), E> {
    fn verdict(self) -> Result<(), String> {
        self.map_err(|error| error.to_string())
    }
}

/// A type-erased invariant.
pub(crate) type Check = Box<dyn FnMut() -> Result<(), String> + Send>;

struct Named {
    name: String,
    check: Check,
}

impl Named {
    fn holds(&mut self) -> Result<(), String> {
        match catch_unwind(AssertUnwindSafe(&mut self.check)) {
            Ok(verdict) => verdict,
            Err(_) => Err(panics::take().join("; ")),
        }
    }
}

/// All invariants of one run.
#[derive(Default)]
pub(crate) struct Invariants {
    always: Vec<Named>,
    eventually: Vec<(Named, Duration)>,
    sometimes: Vec<Named>,
    names: BTreeSet<String>,
    /// The conditions of `sometimes` that have held.
    held: BTreeSet<String>,
}

impl fmt::Debug for Invariants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(&self.names).finish()
    }
}

impl Invariants {
    pub(crate) fn always(&mut self, name: &str, check: Check) {
        let named = self.named(name, check);
        self.always.push(named);
    }

    pub(crate) fn eventually(&mut self, name: &str, within: Duration, check: Check) {
        let named = self.named(name, check);
        self.eventually.push((named, within));
    }

    pub(crate) fn sometimes(&mut self, name: &str, check: Check) {
        let named = self.named(name, check);
        self.sometimes.push(named);
    }

    fn named(&mut self, name: &str, check: Check) -> Named {
        assert!(
            self.names.insert(name.to_string()),
            "two invariants are called {name:?}: names identify invariants in reports, so they must be unique"
        );
        Named { name: name.to_string(), check }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Evaluates the `sometimes` and `always` invariants. Returns an error for the first `always` invariant
    /// that is violated.
    pub(crate) fn check_now(&mut self) -> Result<(), Broken> {
        self.sometimes.retain_mut(|named| {
            let holds = named.holds().is_ok();
            if holds {
                self.held.insert(named.name.clone());
            }
            !holds
        });
        for named in &mut self.always {
            named.holds().map_err(|found| Broken::Always { name: named.name.clone(), found })?;
        }
        Ok(())
    }

    /// Evaluates the pending `eventually` invariants, where `after` is the time since the cluster settled.
    /// Returns `Ok(true)` once each of them has held.
    pub(crate) fn check_eventually(&mut self, after: Duration) -> Result<bool, Broken> {
        let mut late = None;
        self.eventually.retain_mut(|(named, within)| match named.holds() {
            Ok(()) => false,
            Err(found) => {
                if after >= *within && late.is_none() {
                    late = Some(Broken::Eventually { name: named.name.clone(), within: *within, found });
                }
                true
            }
        });
        late.map_or_else(|| Ok(self.eventually.is_empty()), Err)
    }

    /// Returns the names of all `sometimes` conditions, and the names of the conditions that have held.
    pub(crate) fn held(&self) -> (BTreeSet<String>, BTreeSet<String>) {
        let waiting = self.sometimes.iter().map(|named| named.name.clone());
        (waiting.chain(self.held.iter().cloned()).collect(), self.held.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::{Broken, Invariants, Verdict};
    use std::time::Duration;

    #[test]
    fn each_kind_of_invariant_is_checked() {
        let mut invariants = Invariants::default();
        let mut calls = 0;
        invariants.sometimes(
            "seen",
            Box::new(move || {
                calls += 1;
                (calls == 2).verdict()
            }),
        );
        let mut late = 0;
        invariants.eventually(
            "late",
            Duration::from_secs(3),
            Box::new(move || {
                late += 1;
                if late == 2 { Ok(()) } else { Err(format!("only {late}")) }
            }),
        );
        assert_eq!(invariants.check_now(), Ok(()));
        assert!(invariants.held().1.is_empty() && invariants.held().0.len() == 1);
        assert_eq!(invariants.check_now(), Ok(()));
        assert_eq!(invariants.held().1.len(), 1);
        assert_eq!(invariants.check_eventually(Duration::from_secs(1)), Ok(false));
        assert_eq!(invariants.check_eventually(Duration::from_secs(2)), Ok(true));
        invariants.always("never", Box::new(|| false.verdict()));
        assert_eq!(
            invariants.check_now(),
            Err(Broken::Always { name: "never".into(), found: String::new() })
        );
    }

    #[test]
    fn failed_eventually_invariant_reports_its_last_error() {
        let mut invariants = Invariants::default();
        let within = Duration::from_secs(3);
        invariants.eventually("equal", within, Box::new(|| Err("n1 is missing 7".into())));
        assert_eq!(invariants.check_eventually(Duration::from_secs(2)), Ok(false));
        let broken = Broken::Eventually { name: "equal".into(), within, found: "n1 is missing 7".into() };
        assert_eq!(invariants.check_eventually(within), Err(broken));
    }

    #[test]
    #[should_panic(expected = "two invariants are called \"equal\"")]
    fn duplicate_invariant_name_panics() {
        let mut invariants = Invariants::default();
        invariants.always("equal", Box::new(|| Ok(())));
        invariants.sometimes("equal", Box::new(|| Ok(())));
    }
}
