//! Reads the id in a node's `devts.cluster`, because no command shows whether an id is final.

use devts::{Error, Result};
use std::path::Path;

/// The magic line and the format of the file. The state and the number of the id follow.
const HEADER: &[u8] = b"devts cluster\n\x01";
const AGREED: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SavedId {
    state: u8,
    pub(super) number: u64,
}

impl SavedId {
    pub(super) fn read(directory: &Path) -> Result<SavedId> {
        let path = directory.join("devts.cluster");
        let unreadable = |why: String| Error::msg(format!("cannot read {}: {why}", path.display()));
        let file = std::fs::read(&path).map_err(|error| unreadable(error.to_string()))?;
        match file.strip_prefix(HEADER).and_then(<[u8]>::first_chunk::<9>) {
            Some(&[state, ref number @ ..]) => Ok(SavedId { state, number: u64::from_le_bytes(*number) }),
            None => Err(unreadable("its format is unknown".into())),
        }
    }

    pub(super) fn is_agreed(self) -> bool {
        self.state == AGREED
    }
}
