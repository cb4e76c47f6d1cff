//! The placement of a node: its configured zone, whether it may vote, and what it offers to a first start.

use devts::Cluster;
use serde::{Deserialize, Serialize};

/// The default is that of a member without settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Placement {
    pub(crate) zone: Option<String>,
    pub(crate) never_votes: bool,
    /// Whether the disk is blank, and its node permits a store without a backup.
    pub(crate) may_bootstrap: bool,
    /// The [`InitialFiles`] of a blank disk. The wire format has them as separate fields.
    initial_size: Option<u64>,
    initial_digest: u64,
    is_import: bool,
    /// Set if the program or an operator has chosen this disk's files.
    choice: Option<Claim>,
}

/// Why the files of a blank disk should become the initial state of a store, with the strongest reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Claim {
    /// An operator has chosen them, with `devts init --import`.
    Operator,
    /// They are a declared import, and their node has `bootstrap(true)`.
    Program,
    /// The machine has declared them as a database to import.
    Declared,
}

/// The files of a disk machine that contain no command, and so could become the initial state of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct InitialFiles {
    /// The approximate size of their image.
    pub(crate) size: u64,
    /// Covers all records, unless the files are large and already belong to a store.
    pub(crate) digest: u64,
    /// Whether the machine has declared them as a database to import.
    pub(crate) is_import: bool,
}

impl InitialFiles {
    /// How much of a snapshot is read to measure it. The size of a larger one is estimated.
    pub(crate) const MEASURED: u64 = 4 << 20;
}

impl Placement {
    pub(crate) fn of_member(node: &Cluster) -> Placement {
        Placement {
            zone: node.zone().map(String::from),
            never_votes: !node.may_vote(),
            ..Placement::default()
        }
    }

    /// Adds what a blank disk offers.
    pub(crate) fn offering(self, may_bootstrap: bool, files: Option<InitialFiles>) -> Placement {
        let InitialFiles { digest, is_import, .. } = files.unwrap_or_default();
        let initial_size = files.map(|files| files.size);
        Placement { may_bootstrap, initial_size, initial_digest: digest, is_import, ..self }
    }

    pub(crate) fn claiming(self, claim: Option<Claim>) -> Placement {
        Placement { choice: claim.filter(|claim| *claim != Claim::Declared), ..self }
    }

    pub(crate) fn claim(&self) -> Option<Claim> {
        self.choice.or(self.is_import.then_some(Claim::Declared))
    }

    /// A node without such files counts as having empty ones.
    pub(crate) fn files(&self) -> InitialFiles {
        let size = self.initial_size.unwrap_or(0);
        InitialFiles { size, digest: self.initial_digest, is_import: self.is_import }
    }
}
