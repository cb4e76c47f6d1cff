//! Which calls an overload refuses, and how that is reported.

use super::logging::warn_throttled;
use devts::Cluster;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// No overload refuses the call, and a read also overtakes the ordinary ones. This is for the few calls
    /// whose failure would cause more work, such as those that keep a lease or a job.
    Urgent,
    Ordinary,
}

/// The kind of call of which there are too many.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Excess {
    Commands,
    Reads,
    Writes,
    RemoteCalls,
}

impl Excess {
    /// Returns the text for the log and the status.
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Excess::Commands => {
                "the store is overloaded: this replica gets more commands than can be committed and applied, \
                 and refuses the excess with `Busy`. Send fewer commands, or make them cheaper"
            }
            Excess::Reads => {
                "the store is overloaded: this replica gets more reads than it can run, and refuses the \
                 excess with `Busy`. Make their closures cheaper, or add instances"
            }
            Excess::Writes => {
                "the store is overloaded: this replica gets more writes to the map than can be committed, \
                 and refuses the excess with `Busy`. Send fewer or smaller writes"
            }
            Excess::RemoteCalls => {
                "the store is overloaded: it completes fewer calls than this `RemoteStore` gets, which \
                 refuses the excess with `Busy`. Send fewer calls, or make them cheaper"
            }
        }
    }
}

/// Counts refused calls. `excess` is `None` if they were only late, as they are behind one slow call.
pub(crate) fn report_refusals(node: &Cluster, count: u64, excess: Option<Excess>) {
    if count > 0 {
        let text =
            "calls that this node refused with `Busy`, because the store was overloaded or it was behind";
        node.increment_counter("devts_store_overloaded_total", text, count);
        excess.map(Excess::describe).inspect(|text| warn_throttled(node, text, text));
    }
}
