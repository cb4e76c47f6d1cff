//! [`ChangeDetector`]: finds out from checksums whether calls, closures or hooks have changed the state.

/// What some turns have done to the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    #[default]
    None,
    /// The state may have changed, but no checksums enclose just these turns.
    Possible,
    Certain,
}

#[derive(Debug, Default)]
pub(super) struct ChangeDetector {
    /// The checksum of the last encoded state, or `None` if other code may have changed the state since.
    baseline: Option<u32>,
    /// Whether a call, closure or hook has run since the last check.
    has_unchecked_turn: bool,
}

impl ChangeDetector {
    pub(super) fn note_turn(&mut self) {
        self.has_unchecked_turn = true;
    }

    pub(super) fn has_unchecked_turn(&self) -> bool {
        self.has_unchecked_turn
    }

    pub(super) fn has_baseline(&self) -> bool {
        self.baseline.is_some()
    }

    pub(super) fn forget_baseline(&mut self) {
        self.baseline = None;
    }

    /// Checks the turns since the last check against the checksum of the current state.
    pub(super) fn check(&mut self, checksum: u32) -> Change {
        let baseline = self.baseline.replace(checksum);
        match baseline {
            _ if !std::mem::take(&mut self.has_unchecked_turn) => Change::None,
            Some(baseline) if baseline == checksum => Change::None,
            Some(_) => Change::Certain,
            None => Change::Possible,
        }
    }

    /// Like [`check`](Self::check), if the state cannot be encoded now.
    pub(super) fn assume_the_worst(&mut self) -> Change {
        if std::mem::take(self).has_unchecked_turn { Change::Possible } else { Change::None }
    }
}
