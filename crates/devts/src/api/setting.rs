//! The names by which messages refer to settings.

use super::cluster::Cluster;

/// A setting that a message asks its reader to change.
///
/// A variable has no effect on a process that is configured in code, so the name depends on the process.
#[derive(Clone, Copy, Debug)]
pub enum Setting {
    /// The seed addresses.
    Seeds,
    /// The data directory.
    Data,
    /// The expected number of nodes.
    Expect,
    /// The node may start without a majority.
    StartAlone,
    /// The node is a non-voter.
    NoVote,
    /// The zone of the node.
    Zone,
    /// A command is to be skipped. The message appends its id to the name.
    Skip,
}

impl Setting {
    /// Returns the name for a message of this node.
    pub fn name_on(self, node: &Cluster) -> &'static str {
        self.name(node.core.joining.settings.has_variables)
    }

    pub(crate) fn name(self, has_variables: bool) -> &'static str {
        let (variable, in_code) = match self {
            Setting::Seeds => ("DEVTS_SEEDS", "the seed list"),
            Setting::Data => ("DEVTS_DATA", "the data directory (`Process::with_data`)"),
            Setting::Expect => ("DEVTS_EXPECT", "`expect`"),
            Setting::StartAlone => ("DEVTS_START_ALONE=true", "`start_alone(true)`"),
            Setting::NoVote => ("DEVTS_VOTE=never", "`vote(false)`"),
            Setting::Zone => ("DEVTS_ZONE", "`zone`"),
            // A process that is configured in code takes ids from both the method and the variable.
            Setting::Skip => ("DEVTS_SKIP=", "the request to skip "),
        };
        if has_variables { variable } else { in_code }
    }
}
