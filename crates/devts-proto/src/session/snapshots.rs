//! Transfers snapshots over a session in chunks.

use super::lane::SendBuffer;
use super::message::{put_snapshot_chunk, put_snapshot_header};
use super::receive::SessionError;
use crate::claim::Vector;
use crate::codec::CodecError;
use crate::sorted::SortedSet;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;

/// Maximum snapshot bytes per message.
const MAX_CHUNK: usize = 256 << 10;
/// More chunks are written to the lane while fewer than this many bytes are unacknowledged.
const MAX_IN_FLIGHT: usize = 768 << 10;
/// Maximum number of concurrent snapshot requests per peer, since each may hold a snapshot in memory. Further
/// requests are refused.
pub(crate) const MAX_SNAPSHOT_REQUESTS: usize = 4;

#[derive(Debug)]
struct OutgoingSnapshot {
    ask: u64,
    vector: Vector,
    state: Bytes,
    started: bool,
}

#[derive(Debug)]
struct IncomingSnapshot {
    ask: u64,
    vector: Vector,
    len: usize,
    state: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct Snapshots {
    /// This node's unanswered snapshot requests.
    local_requests: SortedSet<u64>,
    receiving: Option<IncomingSnapshot>,
    /// The peer's unanswered snapshot requests.
    peer_requests: SortedSet<u64>,
    sending: VecDeque<OutgoingSnapshot>,
}

/// A completely received snapshot.
#[derive(Debug)]
pub(super) struct CompleteSnapshot {
    pub(super) ask: u64,
    pub(super) vector: Vector,
    pub(super) state: Bytes,
}

impl Snapshots {
    pub(super) fn is_empty(&self) -> bool {
        self.local_requests.is_empty() && self.open() == 0 && self.receiving.is_none()
    }

    pub(super) fn ask(&mut self, ask: u64) {
        self.local_requests.insert(ask);
    }

    /// Returns the number of snapshots that the peer has requested and that are not fully written to the
    /// lane.
    pub(super) fn open(&self) -> usize {
        self.peer_requests.len() + self.sending.len()
    }

    /// Registers a snapshot request from the peer. Returns `false` if the peer has too many requests
    /// outstanding.
    pub(super) fn on_request(&mut self, ask: u64) -> Result<bool, SessionError> {
        if self.peer_requests.contains(&ask) {
            return Err(CodecError::Invalid("state ask").into());
        }
        Ok(self.open() < MAX_SNAPSHOT_REQUESTS && self.peer_requests.insert(ask))
    }

    /// Removes a request that is being answered. Returns `false` if it was already answered or belongs to an
    /// earlier session.
    pub(super) fn take_request(&mut self, ask: u64) -> bool {
        self.peer_requests.remove(&ask)
    }

    /// Handles the peer's refusal of a request. Refusing an unknown or partly answered request violates the
    /// protocol.
    pub(super) fn on_refusal(&mut self, ask: u64) -> Result<(), SessionError> {
        let started = self.receiving.as_ref().is_some_and(|receiving| receiving.ask == ask);
        if started || !self.local_requests.remove(&ask) {
            Err(CodecError::Invalid("state ask").into())
        } else {
            Ok(())
        }
    }

    pub(super) fn send(&mut self, ask: u64, vector: Vector, state: Bytes) {
        self.sending.push_back(OutgoingSnapshot { ask, vector, state, started: false });
    }

    /// Writes the next chunks to the lane without copying them.
    pub(super) fn write(&mut self, lane: &mut SendBuffer, scratch: &mut Vec<u8>) {
        // Chunks carry no request id, so snapshots must be sent one after another.
        while lane.held() < MAX_IN_FLIGHT
            && let Some(sending) = self.sending.front_mut()
        {
            if !sending.started {
                sending.started = true;
                put_snapshot_header(scratch, sending.ask, sending.state.len() as u64, &sending.vector);
                lane.push(scratch, &[]);
            }
            if !sending.state.is_empty() {
                put_snapshot_chunk(scratch);
                lane.push_shared(scratch, sending.state.split_to(sending.state.len().min(MAX_CHUNK)));
            }
            if sending.state.is_empty() {
                self.sending.pop_front();
            }
        }
    }

    /// Returns the request id, received bytes and total length of the snapshot that is being received.
    pub(super) fn arriving(&self) -> Option<(u64, usize, usize)> {
        self.receiving.as_ref().map(|receiving| (receiving.ask, receiving.state.len(), receiving.len))
    }

    /// Returns the snapshot bytes that have not been written to the lane yet.
    pub(super) fn unwritten(&self) -> usize {
        self.sending.iter().map(|sending| sending.state.len()).sum()
    }

    /// Starts receiving a snapshot. An empty snapshot is returned immediately.
    pub(super) fn on_header(
        &mut self,
        ask: u64,
        len: u64,
        vector: Vector,
    ) -> Result<Option<CompleteSnapshot>, SessionError> {
        let len = usize::try_from(len).ok().filter(|len| *len <= isize::MAX as usize);
        match len {
            Some(len) if self.receiving.is_none() && self.local_requests.contains(&ask) => {
                self.receiving = Some(IncomingSnapshot { ask, vector, len, state: Vec::new() });
                Ok(self.take_complete())
            }
            _ => Err(CodecError::Invalid("state head").into()),
        }
    }

    /// Appends a received chunk, and returns the snapshot if it is complete.
    pub(super) fn on_chunk(&mut self, bytes: &[u8]) -> Result<Option<CompleteSnapshot>, SessionError> {
        let fault = SessionError::from(CodecError::Invalid("state piece"));
        let receiving = self.receiving.as_mut().ok_or(fault)?;
        let missing = receiving.len - receiving.state.len();
        if bytes.is_empty() || bytes.len() > missing {
            return Err(fault);
        }
        // Grow with the bytes received, so that a forged length cannot cause a large allocation.
        if receiving.state.capacity() - receiving.state.len() < bytes.len() {
            receiving.state.reserve_exact(missing.min(receiving.state.len().max(bytes.len())));
        }
        receiving.state.extend_from_slice(bytes);
        Ok(self.take_complete())
    }

    fn take_complete(&mut self) -> Option<CompleteSnapshot> {
        let IncomingSnapshot { ask, vector, state, .. } =
            self.receiving.take_if(|receiving| receiving.state.len() == receiving.len)?;
        self.local_requests.remove(&ask);
        Some(CompleteSnapshot { ask, vector, state: state.into() })
    }

    /// Clears all transfers, and returns this node's unanswered requests in ascending order.
    pub(super) fn take_all(&mut self) -> Vec<u64> {
        core::mem::take(self).local_requests.into_iter().collect()
    }
}
