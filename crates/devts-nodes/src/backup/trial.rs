//! Chooses the node that tries to install a backup, and how far it may go.

use devts_store::__private::{Survey, Trial};

/// The surveys of a busy store differ by some entries, because they are not taken at the same instant.
const MAX_LAG: u64 = 10_000;

/// Returns the index of the node among the surveys, or `None` if there are none.
///
/// A complete trial costs a follower its state. So it needs a restore that `may_proceed` afterwards, and a
/// leader and a quorum that are intact without that follower.
///
/// An instance does not serve during a trial, so one that `has_tested` the backup of another store is
/// preferred.
pub(super) fn choose(
    surveys: &[Survey],
    may_proceed: bool,
    has_tested: impl Fn(usize) -> bool,
) -> (Option<usize>, Trial) {
    let mut candidates: Vec<usize> = (0..surveys.len()).collect();
    candidates.sort_by_key(|index| {
        (surveys[*index].transfer.is_some(), surveys[*index].leads, !has_tested(*index))
    });
    match candidates.iter().find(|index| may_proceed && is_dispensable(&surveys[**index], surveys)) {
        Some(follower) => (Some(*follower), Trial::Complete),
        None => (candidates.first().copied(), Trial::Partial),
    }
}

fn is_dispensable(node: &Survey, all: &[Survey]) -> bool {
    let is_intact_voter = |peer: &&Survey| {
        let votes = peer.disk.is_some_and(|disk| node.voters.contains(&disk));
        let is_current = peer.transfer.is_none() && peer.applied.saturating_add(MAX_LAG) >= node.applied;
        let has_state = peer.founders == node.founders && !peer.is_missing_machine_files;
        votes && peer.disk != node.disk && is_current && has_state
    };
    let mut others = all.iter().filter(is_intact_voter);
    others.clone().count() > node.voters.len() / 2 && others.any(|peer| peer.leads)
}

#[cfg(test)]
mod tests {
    use super::{Survey, Trial, choose};

    /// The first of three voters leads.
    fn healthy() -> [Survey; 3] {
        [1, 2, 3].map(|disk| Survey {
            disk: Some(disk),
            voters: [1, 2, 3].into(),
            leads: disk == 1,
            ..Survey::default()
        })
    }

    #[test]
    fn only_a_follower_that_the_store_can_spare_installs_completely() {
        assert_eq!(choose(&healthy(), true, |_| false), (Some(1), Trial::Complete));
        assert_eq!(choose(&healthy(), false, |_| false), (Some(1), Trial::Partial));
        assert_eq!(choose(&healthy()[..2], true, |_| false), (Some(1), Trial::Partial));
        let mut surveys = healthy();
        surveys[2].is_missing_machine_files = true;
        assert_eq!(choose(&surveys, true, |_| false), (Some(2), Trial::Complete));
        surveys[2] = Survey { transfer: Some((1, None)), ..healthy()[2].clone() };
        assert_eq!(choose(&surveys, true, |_| false), (Some(2), Trial::Complete));
    }
}
