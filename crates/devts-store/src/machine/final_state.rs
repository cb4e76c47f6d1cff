//! Folds all commands into the stored state of a node that stops, so that the next binary replays none.
//!
//! The steps block, and are separate so that a stop that runs out of time keeps the result of the first.

use super::base::EncodedState;
use super::compactor::{Compactor, Source, Task};
use super::digest::Digest;
use super::replay::DecodedMachine;
use super::state_thread::StateThread;
use crate::storage::encoded::{BaseState, EncodedMachine};

/// The running state of a node that applies no further command.
pub(crate) struct FinalState {
    pub(super) compactor: Compactor,
    pub(super) running: DecodedMachine,
}

/// The encoding of a [`FinalState`], which has yet to be verified.
pub(crate) struct FinalEncoding {
    compactor: Compactor,
    state: EncodedState,
}

impl FinalState {
    /// Also frees the state, which makes room for the copy that the verification decodes.
    pub(crate) fn encode(self) -> Result<(FinalEncoding, Digest), String> {
        let FinalState { compactor, running } = self;
        let state = running.write(&compactor.scratch)?;
        let digest = state.digest()?;
        Ok((FinalEncoding { compactor, state }, digest))
    }
}

impl FinalEncoding {
    /// Returns the base that replaces all commands of `encoded`.
    pub(crate) fn into_base(
        self,
        encoded: EncodedMachine,
        thread: &StateThread,
    ) -> Result<BaseState, String> {
        let task = Task { index: encoded.last(), source: Source::Served(self.state), takes_sample: false };
        thread.run(encoded, move |encoded| Ok(self.compactor.compact(&encoded, task)?.base))
    }
}
