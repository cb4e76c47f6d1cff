//! `Budget`: bounds the bytes that the large messages of all connections take together.

use crate::tally::Tally;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A message of up to this size needs no reservation, so large ones never keep it from being served.
pub const SMALL_BYTES: usize = 64 << 10;
/// The default limit of a request.
pub const MAX_REQUEST_BYTES: usize = 16 << 20;
const BUDGET_BYTES: usize = 128 << 20;

/// Nothing waits for a budget, so messages that each hold a part of it cannot deadlock.
pub struct Budget {
    name: &'static str,
    free: Arc<Semaphore>,
    refused: Tally,
}

/// A part of a budget, which is returned when this is dropped.
#[derive(Default)]
pub struct Reservation(Option<OwnedSemaphorePermit>);

/// Why a request was not received.
pub enum Refusal<E> {
    /// It exceeds the limit.
    TooLarge,
    /// Other requests have used up the budget.
    Exhausted,
    /// Reading it has failed.
    Failed(E),
}

impl Budget {
    /// The log calls the messages by this name, such as `requests`.
    pub fn new(name: &'static str) -> Budget {
        Budget { name, free: Arc::new(Semaphore::new(BUDGET_BYTES)), refused: Tally::default() }
    }

    /// Reads a whole request of up to `limit` bytes. Only the bytes that have arrived count, whatever length
    /// the client announces.
    pub async fn receive<E>(
        &self,
        chunks: impl Stream<Item = Result<Bytes, E>>,
        limit: usize,
    ) -> Result<(Bytes, Reservation), Refusal<E>> {
        let mut chunks = pin!(chunks);
        let mut length = 0;
        let mut received = Some((Vec::new(), Reservation::default()));
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(Refusal::Failed)?;
            length += chunk.len();
            if length > limit {
                return Err(Refusal::TooLarge);
            }
            // The rest of a refused request is read and discarded, because a client that is disconnected
            // while it is sending would not see the response.
            received.take_if(|(_, reservation)| !self.grow(reservation, length));
            if let Some((buffer, _)) = &mut received {
                buffer.extend_from_slice(&chunk);
            }
        }
        received.map(|(buffer, reservation)| (buffer.into(), reservation)).ok_or(Refusal::Exhausted)
    }

    /// Makes a response count until its last byte is sent or dropped. Returns `None` if it does not fit.
    pub fn hold(&self, bytes: Bytes) -> Option<Bytes> {
        struct Held {
            bytes: Bytes,
            _reservation: Reservation,
        }

        impl AsRef<[u8]> for Held {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }

        let mut reservation = Reservation::default();
        // A response that exceeds the whole budget could otherwise never be sent.
        let fits = self.grow(&mut reservation, bytes.len().min(BUDGET_BYTES / 2));
        fits.then(|| Bytes::from_owner(Held { bytes, _reservation: reservation }))
    }

    fn grow(&self, Reservation(held): &mut Reservation, bytes: usize) -> bool {
        if bytes <= SMALL_BYTES {
            return true;
        }
        let missing = bytes - held.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let Ok(permit) = self.free.clone().try_acquire_many_owned(missing as u32) else {
            let name = self.name;
            let mebibytes = BUDGET_BYTES >> 20;
            self.refused.count(format_args!(
                "refused {bytes} bytes, because the large {name} in flight would exceed {mebibytes} MiB"
            ));
            return false;
        };
        match held {
            Some(held) => held.merge(permit),
            None => *held = Some(permit),
        }
        true
    }
}
