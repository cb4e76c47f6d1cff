//! What the map holds about a lease.

use crate::store::error::StoreError;
use crate::store::storage::map::{Only, Versioned, Write};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The due times around which a [`Schedule`](crate::store::Schedule) is, in seconds since the Unix epoch. 0: none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// The next one, or the one whose work runs.
    pub(crate) next: u64,
    /// The last one whose work has succeeded.
    pub(crate) last: u64,
}

/// The value of a lease's key. New fields follow the last, so that nodes of earlier releases can read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Grant {
    /// A random number of the holder. 0: the lease is free.
    pub(crate) holder: [u8; 8],
    /// The holder's node.
    pub(crate) node: u64,
    /// The version with which the holder got the lease. 0: that of this value.
    pub(crate) fence: u64,
    /// For how long the lease is valid, in milliseconds.
    pub(crate) duration: u64,
    /// The greatest number of [`Lease::once`](crate::store::Lease::once), and the holder that wrote it.
    pub(crate) once: Option<(u64, u64)>,
    /// When the holder got the lease and when it last renewed it, in milliseconds by its wall clock. For people only.
    pub(crate) since: u64,
    pub(crate) renewed: u64,
    /// Follows the others if there is a schedule.
    #[serde(skip)]
    pub(crate) plan: Plan,
}

impl Grant {
    /// An unknown value is an error, never a free lease.
    pub(crate) fn read(value: &Versioned) -> std::result::Result<Grant, StoreError> {
        let text = "the lease was written by a newer version of devts: use that one on all nodes";
        let (grant, rest) =
            postcard::take_from_bytes(&value.value).map_err(|_| StoreError::Invalid { text })?;
        Ok(Grant { plan: postcard::from_bytes(rest).unwrap_or_default(), ..grant })
    }

    /// Whether nobody has the lease.
    pub(crate) fn is_free(&self) -> bool {
        self.holder == [0; 8]
    }

    /// Once there was no new version for this time, nobody has the lease: a holder writes it again before that. A fifth is for clocks that are being
    /// corrected: chrony lets them run up to a twelfth slow or fast.
    pub(crate) fn expiry(&self) -> Duration {
        Duration::from_millis(self.duration + self.duration / 5)
    }

    /// The write that gives the lease back. The key stays only for the numbers of `once` and for a schedule.
    pub(crate) fn release(&self, key: String) -> Write {
        let only = Only::Begins(self.holder.to_vec().into());
        match (self.once, self.plan.next) {
            (None, 0) => Write { key, value: None, only },
            _ => Grant { holder: [0; 8], ..self.clone() }.write(key, only),
        }
    }

    /// The write that puts it into the map.
    pub(crate) fn write(&self, key: String, only: Only) -> Write {
        Write { key, value: Some(self.bytes()), only }
    }

    fn bytes(&self) -> Bytes {
        let bytes = match self.plan.next {
            0 => postcard::to_allocvec(self),
            _ => postcard::to_allocvec(&(self, self.plan)),
        };
        bytes.expect("the type has no maps or lists of unknown length").into()
    }
}

#[cfg(test)]
mod tests {
    use super::{Grant, Plan};
    use crate::store::storage::map::Versioned;

    /// Else leases with ever new names would fill the store.
    #[test]
    fn a_lease_that_was_given_back_leaves_only_the_numbers_of_once() {
        let left = |once| {
            let grant = Grant { holder: [1; 8], node: 1, fence: 1, duration: 1, once, ..Grant::default() };
            grant.release("job".into()).value
        };
        assert_eq!(left(None), None);
        assert!(left(Some((5, 6))).is_some());
    }

    /// Every later release must read these bytes, also with further fields.
    #[test]
    fn a_grant_is_stored_as_it_was() {
        let grant = Grant {
            holder: [9; 8],
            node: 2,
            fence: 3,
            duration: 10_000,
            once: Some((5, 6)),
            since: 7,
            renewed: 8,
            plan: Plan::default(),
        };
        let bytes = [9, 9, 9, 9, 9, 9, 9, 9, 2, 3, 0x90, 0x4e, 1, 5, 6, 7, 8];
        assert_eq!(grant.bytes(), &bytes[..]);
        let read = |value: &[u8]| Grant::read(&Versioned { value: value.to_vec().into(), version: 1 });
        assert_eq!(read(&bytes), Ok(grant.clone()));
        assert!(read(&bytes[..9]).is_err());

        let scheduled = Grant { plan: Plan { next: 1, last: 2 }, ..grant };
        let bytes = [&bytes[..], &[1, 2]].concat();
        assert_eq!(scheduled.bytes(), bytes);
        assert_eq!(read(&[&bytes[..], &[3, 4]].concat()), Ok(scheduled));
    }
}
