//! `Snapshot`: the state of a disk machine as a sequence of records.

use devts::Result;
use std::fmt;

/// The whole state of a [`DiskMachine`](crate::DiskMachine), as an iterator over records.
///
/// The machine chooses what a record is, such as a key with its value, or a piece of a file. A record can
/// have any size that fits into memory. [`install`](crate::DiskMachine::install) receives the same records in
/// the same order, and the store verifies their checksums.
///
/// # Examples
///
/// ```
/// use devts_store::Snapshot;
///
/// let rows = vec!["ada", "grace"];
/// let snapshot = Snapshot::new(rows.into_iter().map(|row| Ok(row.into())));
/// for record in snapshot {
///     println!("{}", String::from_utf8(record?)?);
/// }
/// # devts::Result::Ok(())
/// ```
pub struct Snapshot {
    records: Box<dyn Iterator<Item = Result<Vec<u8>>> + Send>,
    pub(super) estimated_size: Option<u64>,
}

impl Snapshot {
    /// Creates a snapshot whose records are read on demand.
    ///
    /// The iterator may block, but the transfer fails if it yields an error or stalls for 30 s.
    pub fn new(records: impl Iterator<Item = Result<Vec<u8>>> + Send + 'static) -> Snapshot {
        Snapshot { records: Box::new(records), estimated_size: None }
    }

    /// Sets the approximate total size of the records, so that a transfer can show how much remains. A
    /// new store also uses it to choose between initial states of more than 4 MiB.
    #[must_use]
    pub fn estimated_size(self, bytes: u64) -> Snapshot {
        Snapshot { estimated_size: Some(bytes), ..self }
    }
}

impl Iterator for Snapshot {
    type Item = Result<Vec<u8>>;

    fn next(&mut self) -> Option<Result<Vec<u8>>> {
        self.records.next()
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").field("estimated_size", &self.estimated_size).finish_non_exhaustive()
    }
}
