//! Pairs each fault in a plan with the step that repairs it.

use crate::fault::Fault;
use crate::plan::{Plan, Step};

/// Steps that must be removed together, each with its index in the plan.
pub(super) type Unit = Vec<(usize, Step)>;

/// Splits a plan into removable units and unpaired repair steps, such as `heal`. The latter are always kept
/// so that all faults still get repaired.
pub(super) fn units(plan: &Plan) -> (Vec<Unit>, Unit) {
    let mut taken = vec![false; plan.steps.len()];
    let mut units = Vec::new();
    let mut fixed = Vec::new();
    for (index, step) in plan.steps.iter().enumerate().filter(|(_, step)| !is_repair(&step.fault)) {
        let end = repair_of(plan, index).filter(|&end| !std::mem::replace(&mut taken[end], true));
        let end = end.map(|end| (end, plan.steps[end].clone()));
        units.push([Some((index, step.clone())), end].into_iter().flatten().collect());
    }
    for (index, step) in plan.steps.iter().enumerate() {
        if is_repair(&step.fault) && !taken[index] {
            fixed.push((index, step.clone()));
        }
    }
    (units, fixed)
}

/// Returns the index of the step that repairs exactly the fault at `index`, if there is one.
pub(super) fn repair_of(plan: &Plan, index: usize) -> Option<usize> {
    let begins = &plan.steps[index].fault;
    let later = plan.steps.iter().enumerate().skip(index + 1);
    later.filter(|(_, step)| repairs(&step.fault, begins)).map(|(index, _)| index).next()
}

fn is_repair(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Heal
            | Fault::Mend { .. }
            | Fault::Start { .. }
            | Fault::ClockRate { per_mille: 0, .. }
            | Fault::DiskFull { full: false, .. }
    )
}

fn repairs(end: &Fault, begin: &Fault) -> bool {
    match (end, begin) {
        (Fault::Start { node }, Fault::Kill { node: dead } | Fault::PowerOff { node: dead }) => node == dead,
        (Fault::ClockRate { node, per_mille: 0 }, Fault::ClockRate { node: wrong, .. }) => node == wrong,
        (Fault::DiskFull { node, full: false }, Fault::DiskFull { node: filled, full: true }) => {
            node == filled
        }
        (
            Fault::Mend { .. },
            Fault::Cut { .. } | Fault::Slow { .. } | Fault::Lose { .. } | Fault::Flap { .. },
        ) => end.link() == begin.link(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(steps: &[(usize, Step)]) -> Vec<String> {
        steps.iter().map(|(_, step)| step.to_string()).collect()
    }

    #[test]
    fn fault_and_its_repair_form_one_unit() {
        let plan = "at 1s kill n1\nat 2s cut n1 from n2\nat 3s start n2\nat 4s start n1\nat 5s mend n1 from n2\nat 6s heal";
        let (units, fixed) = units(&Plan::parse(plan, 3).unwrap());
        assert_eq!(text(&units[0]), ["at 1s kill n1", "at 4s start n1"]);
        assert_eq!(text(&units[1]), ["at 2s cut n1 from n2", "at 5s mend n1 from n2"]);
        assert_eq!(text(&fixed), ["at 3s start n2", "at 6s heal"]);
    }

    #[test]
    fn repair_step_is_paired_with_only_one_fault() {
        let (units, fixed) =
            units(&Plan::parse("at 1s kill n1\nat 2s power off n1\nat 3s start n1", 1).unwrap());
        assert_eq!(units.iter().map(Vec::len).collect::<Vec<_>>(), [2, 1]);
        assert!(fixed.is_empty());
    }
}
