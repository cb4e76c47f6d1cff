//! The limit for a leader's uncommitted writes and commands, and each replica's share of it.
//!
//! A replica may use its equal share even if the total has reached the limit, which at most doubles the
//! total. Otherwise a busy replica would take all capacity as soon as it is free, and the retries of a quiet
//! one would rarely find any.

use devts::NodeId;
use devts_proto::sorted::SortedMap;

pub(crate) const MAX_WRITES: usize = 1024;
/// The limit for each [`Loads`].
const LIMIT: Load = Load { writes: MAX_WRITES, bytes: 8 << 20 };

/// The number and total size of uncommitted writes or commands.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    pub(super) writes: usize,
    pub(crate) bytes: usize,
}

impl Load {
    fn add(&mut self, other: Load) {
        self.writes += other.writes;
        self.bytes += other.bytes;
    }

    fn subtract(&mut self, other: Load) {
        self.writes -= other.writes;
        self.bytes -= other.bytes;
    }

    /// Returns what this load leaves unused, if the limit is divided into this many shares.
    fn unused(self, shares: usize) -> Load {
        Load {
            writes: (LIMIT.writes / shares).saturating_sub(self.writes),
            bytes: (LIMIT.bytes / shares).saturating_sub(self.bytes),
        }
    }
}

/// The uncommitted commands, or the uncommitted writes in one namespace.
#[derive(Debug, Default)]
pub(crate) struct Loads {
    total: Load,
    by_sender: SortedMap<NodeId, Load>,
}

impl Loads {
    pub(crate) fn total(&self) -> Load {
        self.total
    }

    pub(super) fn add(&mut self, sender: NodeId, load: Load) {
        self.total.add(load);
        self.by_sender.entry(sender).or_default().add(load);
    }

    pub(super) fn subtract(&mut self, sender: NodeId, load: Load) {
        self.total.subtract(load);
        let of_sender = self.by_sender.get_mut(&sender).expect("the load was added");
        of_sender.subtract(load);
        if of_sender.writes == 0 {
            self.by_sender.remove(&sender);
        }
    }

    /// Returns whether a write of `len` bytes fits.
    pub(super) fn admits_write(&self, sender: NodeId, len: usize, replicas: impl FnOnce() -> usize) -> bool {
        let fits = |unused: Load| unused.writes > 0 && len <= unused.bytes;
        fits(self.total.unused(1)) || fits(self.unused_share(sender, replicas()))
    }

    /// Returns whether a command of `len` bytes fits. `admitted` is the size of the earlier commands of its
    /// batch, which have not been added yet.
    ///
    /// Commands are limited only by size, because they hold no request open.
    pub(crate) fn admits_command(
        &self,
        sender: NodeId,
        admitted: usize,
        len: usize,
        replicas: impl FnOnce() -> usize,
    ) -> bool {
        // The last command may exceed the limit, or small ones could keep a large one out.
        admitted < self.total.unused(1).bytes || admitted + len <= self.unused_share(sender, replicas()).bytes
    }

    fn unused_share(&self, sender: NodeId, replicas: usize) -> Load {
        self.by_sender.get(&sender).copied().unwrap_or_default().unused(replicas)
    }
}
