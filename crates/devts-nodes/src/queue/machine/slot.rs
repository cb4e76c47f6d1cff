//! `Slot`: how a job is kept in memory.
//!
//! Nearly all jobs of a large queue are waiting or dead, and most of their fields are empty or small. Such a
//! job is packed into a single allocation, in which its fields take about 25 bytes instead of 150. The packed
//! form is never stored or sent, so it can change freely.

use super::job::{Job, State};
use bytes::Bytes;
use std::borrow::Cow;

/// Reading a packed job copies its payload. Beside a larger payload, packing would save little.
const MAX_PACKED_PAYLOAD: usize = 2 << 10;

/// The fields of a packed job: its push time, state, counts of attempts, flags, key and error.
type Fields<'a> = (u64, State, [u32; 3], [bool; 2], &'a str, &'a str);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Slot {
    /// The [`Fields`] in postcard, followed by the payload.
    Packed(Box<[u8]>),
    /// A job that is large, or that commands read repeatedly because it runs or has children.
    Whole(Box<Job>),
}

impl Slot {
    pub(super) fn new(job: Job) -> Slot {
        if job.is_running() || job.children.is_some() || job.payload.len() > MAX_PACKED_PAYLOAD {
            return Slot::Whole(Box::new(job));
        }
        let attempts = [job.failures, job.losses, job.rejections];
        let flags = [job.is_exclusive, job.is_replaced];
        let fields: Fields<'_> = (job.pushed, job.state, attempts, flags, &job.key, &job.error);
        let mut packed = Vec::with_capacity(64);
        postcard::to_extend(&fields, &mut packed).expect("numbers and strings always encode");
        Slot::Packed([&packed, &job.payload[..]].concat().into())
    }

    pub(super) fn job(&self) -> Cow<'_, Job> {
        match self {
            Slot::Packed(bytes) => Cow::Owned(unpack(bytes)),
            Slot::Whole(job) => Cow::Borrowed(job),
        }
    }

    pub(super) fn into_job(self) -> Job {
        match self {
            Slot::Packed(bytes) => unpack(&bytes),
            Slot::Whole(job) => *job,
        }
    }
}

fn unpack(bytes: &[u8]) -> Job {
    let (fields, payload) =
        postcard::take_from_bytes::<Fields<'_>>(bytes).expect("`Slot::new` has packed it");
    let (pushed, state, [failures, losses, rejections], [is_exclusive, is_replaced], key, error) = fields;
    Job {
        payload: Bytes::copy_from_slice(payload),
        key: key.into(),
        pushed,
        state,
        failures,
        losses,
        rejections,
        error: error.into(),
        is_exclusive,
        is_replaced,
        children: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_job_keeps_every_field() {
        let job = Job {
            payload: "payload".into(),
            key: "key".into(),
            pushed: u64::MAX,
            state: State::Dead { since: 5 },
            failures: 1,
            losses: 2,
            rejections: u32::MAX,
            error: "error".into(),
            is_exclusive: true,
            is_replaced: false,
            children: None,
        };
        let slot = Slot::new(job.clone());
        assert!(matches!(slot, Slot::Packed(_)));
        assert_eq!(slot.into_job(), job);
    }

    #[test]
    fn waiting_job_takes_40_bytes_beyond_its_payload() {
        let now = 1_800_000_000_000;
        let slot = Slot::new(Job::new(vec![7; 128].into(), String::new(), now, now));
        let Slot::Packed(bytes) = &slot else { panic!("the job is not packed") };
        assert!(size_of::<Slot>() + bytes.len() <= 128 + 40);
    }
}
