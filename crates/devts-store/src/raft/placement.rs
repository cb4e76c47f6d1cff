//! The placement of a node: its configured zone, and whether it may vote.

use devts::Cluster;
use serde::{Deserialize, Serialize};

/// The default is that of a node without settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Placement {
    pub(crate) zone: Option<String>,
    pub(crate) never_votes: bool,
    /// The size of the database in the files of a blank non-voter. The founder compares it with its own, so
    /// that an empty store does not replace an import.
    pub(crate) initial_size: Option<u64>,
}

impl Placement {
    pub(crate) fn of(node: &Cluster, initial_size: Option<u64>) -> Placement {
        let never_votes = !node.may_vote();
        let initial_size = initial_size.filter(|_| never_votes);
        Placement { zone: node.zone().map(String::from), never_votes, initial_size }
    }
}
