//! `Grant`: the value that represents a lease in the replicated map.

use crate::error::{StoreError, invalid};
use crate::storage::map::{Precondition, Versioned, Write};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The progress of a [`Schedule`](crate::Schedule), as due times in seconds since the Unix epoch. 0
/// means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// The due time that the holder is waiting for or currently running.
    pub(crate) next: u64,
    /// The due time of the last run that completed.
    pub(crate) last: u64,
}

/// The value of a lease's key. New fields must be appended, so that older releases can still decode it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Grant {
    /// A random id for this acquisition of the lease. All zeros if the lease is free.
    pub(crate) holder: [u8; 8],
    /// The holder's node.
    pub(crate) node: u64,
    /// The fencing token: the version of the write that acquired the lease. 0 means that this value is that
    /// write.
    pub(crate) fence: u64,
    /// The lease duration in milliseconds.
    pub(crate) duration: u64,
    /// The greatest number of [`Lease::once`](crate::Lease::once), and the holder that wrote it.
    pub(crate) once: Option<(u64, u64)>,
    /// When the lease was acquired and last renewed, in milliseconds on the holder's wall clock. Only used
    /// for display.
    pub(crate) since: u64,
    pub(crate) renewed: u64,
    /// Encoded after the other fields, and only if the lease has a schedule.
    #[serde(skip)]
    pub(crate) plan: Plan,
}

impl Grant {
    /// Decodes a grant. An undecodable value is an error, and must never be mistaken for a free lease.
    pub(crate) fn read(value: &Versioned) -> std::result::Result<Grant, StoreError> {
        let (grant, rest) = postcard::take_from_bytes(&value.value).map_err(|_| invalid::NEWER_LEASE)?;
        Ok(Grant { plan: postcard::from_bytes(rest).unwrap_or_default(), ..grant })
    }

    /// Returns whether the lease has been released.
    pub(crate) fn is_free(&self) -> bool {
        self.holder == [0; 8]
    }

    /// Returns the fencing token of a grant that is stored with this version.
    pub(crate) fn fencing_token(&self, version: u64) -> u64 {
        if self.fence == 0 { version } else { self.fence }
    }

    /// Returns how long other nodes must see no renewal before they may take over.
    ///
    /// The margin of 20 % covers clock drift: while chrony slews a clock, it can run up to a twelfth too slow
    /// or too fast.
    pub(crate) fn expiry(&self) -> Duration {
        Duration::from_millis(self.duration + self.duration / 5)
    }

    /// Returns the write that releases the lease. It applies only while the grant still has our holder id.
    /// The key is deleted unless it has to preserve a `once` number or a schedule's plan.
    pub(crate) fn release(&self, key: String) -> Write {
        let precondition = Precondition::StartsWith(self.holder.to_vec().into());
        match (self.once, self.plan.next) {
            (None, 0) => Write { key, value: None, precondition },
            _ => Grant { holder: [0; 8], ..self.clone() }.write(key, precondition),
        }
    }

    /// Returns the write that stores this grant under the given condition.
    pub(crate) fn write(&self, key: String, precondition: Precondition) -> Write {
        Write { key, value: Some(self.bytes()), precondition }
    }

    fn bytes(&self) -> Bytes {
        let bytes = match self.plan.next {
            0 => postcard::to_vec(self),
            _ => postcard::to_vec(&(self, self.plan)),
        };
        bytes.expect("the type has no maps or lists of unknown length").into()
    }
}

#[cfg(test)]
mod tests {
    use super::{Grant, Plan};
    use crate::storage::map::Versioned;

    /// Otherwise leases with unique names would eventually fill the store.
    #[test]
    fn release_deletes_the_grant_unless_it_has_a_once_number() {
        let left = |once| {
            let grant = Grant { holder: [1; 8], node: 1, fence: 1, duration: 1, once, ..Grant::default() };
            grant.release("job".into()).value
        };
        assert_eq!(left(None), None);
        assert!(left(Some((5, 6))).is_some());
    }

    /// All future releases must be able to read these bytes, and tolerate appended fields.
    #[test]
    fn grant_encoding_is_stable() {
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
