//! What a node concludes from the samples that the replicas have taken after the same command.
//!
//! A node stops only on evidence about the states that are being served: its own, and that of a majority. The
//! digest of a large state in memory comes from a replay instead. If `apply` is not deterministic, a replay
//! says nothing about the served state, so a difference there stops no node.
//!
//! A store whose voters are [split](is_split) refuses calls instead. Replays count for that, because they
//! differ only if the states cannot be trusted either.

use crate::machine::samples::Sample;
use crate::raft::quorum::quorum_of;
use crate::raft::voters::MIN_RESILIENT;
use crate::storage::record::DiskId;
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    AllAgree,
    /// Another replica differs, and a majority serves the state of this one.
    InMajority,
    /// A majority serves another state than this replica, which must stop.
    Outvoted,
    /// The replicas differ, and there is no evidence that this one serves a wrong state.
    Undecided,
}

/// `samples` includes the `local` one. `is_quorum` returns whether the disks that it is shown are a quorum of
/// the voters.
pub(crate) fn judge(
    local: Sample,
    samples: &[(DiskId, Sample)],
    is_quorum: impl Fn(&dyn Fn(DiskId) -> bool) -> bool,
) -> Verdict {
    let contents = samples.iter().map(|(_, sample)| sample.digest.content);
    if contents.clone().all(|content| content == local.digest.content) {
        return Verdict::AllAgree;
    }
    let serves = |disk: DiskId, content: u64| {
        let has_content = |sample: &Sample| sample.is_served && sample.digest.content == content;
        samples.iter().any(|(owner, sample)| *owner == disk && has_content(sample))
    };
    // A quorum can be a single voter, which must not outvote several other replicas.
    let count = |content: u64| samples.iter().filter(|(_, sample)| sample.digest.content == content).count();
    let is_most_common =
        |content: u64| contents.clone().all(|other| other == content || count(other) < count(content));
    match contents
        .clone()
        .find(|content| is_quorum(&|disk| serves(disk, *content)) && is_most_common(*content))
    {
        Some(content) if content == local.digest.content => Verdict::InMajority,
        Some(_) if local.is_served => Verdict::Outvoted,
        _ => Verdict::Undecided,
    }
}

/// Returns whether no majority of the voters can agree: each of them has a sample, and no quorum has equal
/// ones.
///
/// One odd or absent replica is never enough for that. With two voters it would be, so they are exempt.
pub(crate) fn is_split(samples: &[(DiskId, Sample)], voters: &BTreeSet<DiskId>) -> bool {
    let of_voters = samples.iter().filter(|(disk, _)| voters.contains(disk));
    let contents = Vec::from_iter(of_voters.map(|(_, sample)| sample.digest.content));
    let count = |content: &u64| contents.iter().filter(|other| *other == content).count();
    voters.len() >= MIN_RESILIENT
        && contents.len() == voters.len()
        && contents.iter().all(|content| count(content) < quorum_of(voters.len()))
}

#[cfg(test)]
mod tests {
    use super::Verdict::{AllAgree, InMajority, Outvoted, Undecided};
    use super::*;
    use crate::machine::digest::Digest;

    /// A lowercase letter is the result of a replay.
    fn samples(states: &str) -> Vec<(DiskId, Sample)> {
        let sample = |state: u8| Sample {
            digest: Digest { content: state.to_ascii_uppercase().into(), order: 0 },
            map_order: None,
            is_served: state.is_ascii_uppercase(),
            tag: 0,
        };
        (0..).zip(states.bytes().map(sample)).collect()
    }

    /// Judges for the first disk. The first three disks vote.
    fn verdict(states: &str) -> Verdict {
        let samples = samples(states);
        judge(samples[0].1, &samples, |has| (0..3).filter(|disk| has(*disk)).count() >= 2)
    }

    #[test]
    fn only_a_majority_of_voters_that_serves_one_state_outvotes_a_replica() {
        assert_eq!(["AAA", "AAB", "ABB"].map(verdict), [AllAgree, InMajority, Outvoted]);
        assert_eq!(["AB", "ABC", "ABCBB"].map(verdict), [Undecided; 3]);
    }

    #[test]
    fn voters_do_not_outvote_as_many_other_replicas() {
        assert_eq!(["ABBA", "ABBAA", "ABBAB"].map(verdict), [Undecided, Undecided, Outvoted]);
    }

    #[test]
    fn store_is_split_only_if_every_voter_has_a_sample_and_no_quorum_agrees() {
        let is_split = |(states, voters)| is_split(&samples(states), &(0..voters).collect());
        assert_eq!(
            [("ABC", 3), ("abc", 3), ("ABCAA", 3), ("AABB", 4), ("AABBC", 5)].map(is_split),
            [true; 5]
        );
        let harmless = [("AaB", 3), ("AB", 3), ("AB", 2), ("AB", 1), ("AAAB", 4), ("AAABC", 5), ("ABCD", 5)];
        assert_eq!(harmless.map(is_split), [false; 7]);
    }

    #[test]
    fn replays_stop_no_replica() {
        assert_eq!(["aBB", "ABb", "Abb"].map(verdict), [Undecided; 3]);
    }
}
