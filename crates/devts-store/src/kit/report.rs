//! What a run reports: the rule that was broken, and the situations that occurred.

use devts::Error;
use devts::sim::Shared;
use std::collections::BTreeMap;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rule(pub(super) &'static str);

impl Rule {
    pub(super) const ATOMIC_APPLY: Rule = Rule("`apply` stores the effects and the position atomically");
    pub(super) const ATOMIC_INSTALL: Rule = Rule("`install` is atomic");
    pub(super) const DURABLE_SYNC: Rule = Rule("`sync` makes the applied commands durable");
    pub(super) const DURABLE_INSTALL: Rule = Rule("`install` is durable");
    pub(super) const POSITION: Rule = Rule("`applied` returns the position of the last `apply` or `install`");
    pub(super) const COMPLETE: Rule = Rule("`snapshot` and `install` replace the whole state");
    pub(super) const PINNED: Rule = Rule("a snapshot is unaffected by later calls");
    pub(super) const REPLIES: Rule = Rule("`apply` returns one reply for each command");
    pub(super) const DETERMINISTIC: Rule = Rule("the machine is deterministic");
    pub(super) const BATCHES: Rule = Rule("results do not depend on batch boundaries or restarts");
    pub(super) const COMPARABLE: Rule =
        Rule("`snapshot_to_compare` yields the same records after the same commands");
    pub(super) const RETRY: Rule = Rule("a call that fails with `StorageFull` has no effect");
    pub(super) const NO_ERROR: Rule = Rule("the machine works while its disk does");
    /// This rule and the next three are the duties of the store, not of the machine.
    pub(super) const LINEARIZABLE: Rule = Rule("the store is linearizable");
    pub(super) const ORDERED: Rule = Rule("the commands of a node are applied in the order of their calls");
    pub(super) const ANNOUNCED: Rule = Rule("a subscriber gets each event once, or `Lagged`");
    pub(super) const RUNNING: Rule = Rule("a node stops only after a fault");

    pub(super) const ALL: &[Rule] = &[
        Rule::ATOMIC_APPLY,
        Rule::ATOMIC_INSTALL,
        Rule::DURABLE_SYNC,
        Rule::DURABLE_INSTALL,
        Rule::POSITION,
        Rule::COMPLETE,
        Rule::PINNED,
        Rule::REPLIES,
        Rule::DETERMINISTIC,
        Rule::BATCHES,
        Rule::COMPARABLE,
        Rule::RETRY,
        Rule::NO_ERROR,
        Rule::LINEARIZABLE,
        Rule::ORDERED,
        Rule::ANNOUNCED,
        Rule::RUNNING,
    ];

    pub(super) fn broken(self, found: impl Into<String>) -> Error {
        Violation { rule: self, found: found.into() }.into()
    }
}

#[derive(Clone, Debug)]
pub(super) struct Violation {
    pub(super) rule: Rule,
    pub(super) found: String,
}

impl Violation {
    /// Returns the violation in `error`. Any other error is one that the machine had no reason to return.
    pub(super) fn of(error: &Error) -> Violation {
        let unexpected = || Violation { rule: Rule::NO_ERROR, found: format!("{error:#}") };
        error.downcast_ref().cloned().unwrap_or_else(unexpected)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.found)
    }
}

impl std::error::Error for Violation {}

/// Shows two texts, which can be long, around their first difference.
pub(super) fn contrast(found: &str, expected: &str) -> String {
    const CONTEXT: usize = 80;
    let common = found.chars().zip(expected.chars()).take_while(|(left, right)| left == right).count();
    let start = common.saturating_sub(CONTEXT);
    let excerpt = |text: &str| {
        let mut rest = text.chars().skip(start);
        let shown: String = rest.by_ref().take(2 * CONTEXT).collect();
        format!("{}{shown}{}", if start > 0 { ".." } else { "" }, rest.next().map_or("", |_| ".."))
    };
    format!("\n  found    {}\n  expected {}", excerpt(found), excerpt(expected))
}

/// Counts situations over all runs of a test.
#[derive(Clone, Default)]
pub(super) struct Coverage(pub(super) Shared<BTreeMap<String, u64>>);

impl Coverage {
    pub(super) fn count(&self, situation: impl Into<String>) {
        self.0.with(|counts| *counts.entry(situation.into()).or_default() += 1);
    }
}
