//! A store is *split* if no majority of its voters agrees on the state of the machine. It then refuses
//! commands, writes and linearizable reads, because each replica would give its own answer.
//!
//! Only a restore or a recovery ends that, because it gives the disks new ids. So a node keeps the finding in
//! its notes, and takes it from any peer. Otherwise a new replica would copy one of the states, and make that
//! the majority by chance.

use crate::machine::samples::{MIN_PERIOD, Sample};
use crate::rules::comparison::is_split;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::record::DiskId;
use crate::support::logging::log_line;
use log::Level;
use std::time::Duration;

#[derive(Debug, Default)]
pub(in crate::server) struct Split {
    /// The command after which the store was found to be split.
    index: Option<u64>,
    /// The command and the time of a first comparison without a majority, until another one has a majority.
    suspected: Option<(u64, Duration)>,
}

impl Split {
    pub(in crate::server) fn new(index: Option<u64>) -> Split {
        Split { index, suspected: None }
    }

    pub(in crate::server) fn index(&self) -> Option<u64> {
        self.index
    }

    /// Describes a split store and its remedy.
    pub(in crate::server) fn alarm(&self) -> Option<String> {
        Some(format!(
            "no majority of the replicas agrees on the state after command {}, so the store refuses commands, \
             writes and linearizable reads. Run `devts backup --via KIND` with the address of the instance whose \
             state is right, deploy a program with a deterministic `apply`, and run `devts restore --replace --via \
             KIND` with that file",
            self.index?
        ))
    }

    /// Records the finding of this node or of a peer.
    pub(in crate::server) fn adopt(&mut self, index: u64, cx: &Cx) {
        if self.index.is_none() {
            self.index = Some(index);
            self.alarm().into_iter().for_each(|alarm| log_line(cx, Level::Error, alarm));
        }
    }
}

impl Member {
    /// Takes the samples after a command, including that of this node.
    ///
    /// It takes two successive comparisons without a majority. An idle store has no further sample, so there
    /// the same one counts again after a period.
    pub(super) fn look_for_split(&mut self, index: u64, samples: &[(DiskId, Sample)], cx: &Cx) {
        let voters = self.replica.voters().voters;
        let split = &mut self.known.split;
        if self.replica.are_voters_stable() && is_split(samples, &voters) {
            let (first_index, since) = *split.suspected.get_or_insert((index, cx.now()));
            if index != first_index || cx.now() >= since + MIN_PERIOD {
                split.adopt(index, cx);
            }
        } else if voters.iter().all(|voter| samples.iter().any(|(disk, _)| disk == voter)) {
            split.suspected = None;
        }
    }
}
