//! Shrinks a failing plan by removing steps and then simplifying the remaining ones.

mod pairs;
mod simpler;

use std::collections::BTreeSet;

use crate::plan::{Left, Plan, Step};
use pairs::{Unit, units};

/// Shrinks a failing plan to a shorter and simpler plan that still fails, calling `still_fails` at most
/// `budget` times.
///
/// The first phase removes faults together with their repair steps (delta debugging, Zeller and Hildebrandt
/// 2002). The second phase simplifies the remaining faults by shortening them, involving fewer machines and
/// dropping fewer packets. Every fault that `plan` repairs is also repaired in the result.
///
/// Returns a copy of `plan` if no smaller plan fails.
///
/// ```
/// use devts_sim::{Plan, shrink};
///
/// let plan = Plan::parse(
///     "at 1s  cut n1 from n2
///      at 2s  kill n3
///      at 4s  lose 30% n2 from n3
///      at 9s  start n3
///      at 10s heal",
///     3,
/// )?;
/// let fails = |plan: &Plan| plan.to_string().contains("kill n3");
/// assert_eq!(shrink(&plan, fails, 100).to_string(), "at 2s kill n3\nat 2s start n3\n");
/// # Ok::<(), devts_sim::PlanError>(())
/// ```
pub fn shrink(plan: &Plan, still_fails: impl FnMut(&Plan) -> bool, budget: usize) -> Plan {
    let mut search = Search::new(plan, still_fails, budget);
    search.accepts(Plan::new());
    let (pairs, fixed) = units(&search.best);
    search.remove_units(pairs, &fixed);
    let singles = search.best.steps.iter().cloned().enumerate().map(|step| vec![step]).collect();
    search.remove_units(singles, &[]);
    search.simplify_steps();
    search.best
}

/// The best plan so far, and the remaining budget.
struct Search<F> {
    best: Plan,
    /// The faults that the original plan leaves unrepaired. A candidate must not leave any others.
    allowed: Left,
    still_fails: F,
    budget: usize,
    /// The candidates tried so far, as text, so that no plan is run twice.
    tried: BTreeSet<String>,
}

impl<F: FnMut(&Plan) -> bool> Search<F> {
    fn new(plan: &Plan, still_fails: F, budget: usize) -> Search<F> {
        let tried = BTreeSet::from([plan.to_string()]);
        Search { best: plan.clone(), allowed: plan.left(), still_fails, budget, tried }
    }

    /// Tries a candidate. If it still fails, it becomes the best plan and `true` is returned.
    fn accepts(&mut self, candidate: Plan) -> bool {
        let may = self.budget > 0 && candidate.left().is_within(&self.allowed);
        if !may || !self.tried.insert(candidate.to_string()) {
            return false;
        }
        self.budget -= 1;
        let fails = (self.still_fails)(&candidate);
        if fails {
            self.best = candidate;
        }
        fails
    }

    /// Removes units in ever smaller chunks until no single unit can be removed. The `fixed` steps are always
    /// kept.
    fn remove_units(&mut self, mut units: Vec<Unit>, fixed: &[(usize, Step)]) {
        let mut size = units.len().div_ceil(2);
        while size > 0 && !units.is_empty() && self.budget > 0 {
            let left_out = self.sweep(&mut units, fixed, size);
            size = if size == 1 && left_out { 1 } else { size / 2 };
        }
    }

    /// Tries to remove `size` units at a time. Returns whether any could be removed.
    fn sweep(&mut self, units: &mut Vec<Unit>, fixed: &[(usize, Step)], size: usize) -> bool {
        let before = units.len();
        let mut index = 0;
        while index < units.len() {
            let end = (index + size).min(units.len());
            let rest = [&units[..index], &units[end..]].concat();
            if self.accepts(assemble(&rest, fixed)) {
                *units = rest;
            } else {
                index = end;
            }
        }
        units.len() < before
    }

    /// Simplifies individual steps until no further simplification still fails.
    fn simplify_steps(&mut self) {
        let mut index = 0;
        let mut changed = false;
        while self.budget > 0 && !self.best.steps.is_empty() {
            if index == self.best.steps.len() {
                if !changed {
                    break;
                }
                (index, changed) = (0, false);
            }
            let found =
                simpler::plans(&self.best, index).into_iter().any(|candidate| self.accepts(candidate));
            changed |= found;
            index += usize::from(!found);
        }
        self.accepts(simpler::rounded(&self.best));
    }
}

/// Builds a plan from units and fixed steps. Steps with the same time keep their original order.
fn assemble(units: &[Unit], fixed: &[(usize, Step)]) -> Plan {
    let mut steps: Vec<&(usize, Step)> = units.iter().flatten().chain(fixed).collect();
    steps.sort_by_key(|(rank, step)| (step.at, *rank));
    Plan { steps: steps.into_iter().map(|(_, step)| step.clone()).collect() }
}
