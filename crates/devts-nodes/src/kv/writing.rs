//! The future of a write through a [`KvHandle`](crate::KvHandle), which can also wait until the write is
//! replicated.

use super::error::KvError;
use super::event::Written;
use super::node::Kv;
use super::operation::{Operation, WriteOptions};
use devts::__private::fsync;
use devts::NodeHandle;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// The future of a write through a [`KvHandle`](crate::KvHandle). Set its options before awaiting it.
///
/// See [`KvHandle::put`](crate::KvHandle::put) for errors and cancel safety.
///
/// # Examples
///
/// ```
/// use devts_nodes::{Kv, KvHandle};
/// use std::time::Duration;
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// let process = devts::Process::temporary()?;
/// let kv = KvHandle::from(process.join(Kv::default()).await?);
/// kv.put("banner", "Sale").ttl(Duration::from_secs(1800)).everywhere().await?;
/// # process.stop().await }) }
/// ```
#[must_use = "nothing is written until this is awaited"]
pub struct Writing<'a, T = ()> {
    node: &'a NodeHandle<Kv>,
    operation: Arc<Operation>,
    options: WriteOptions,
    output: fn(bool) -> T,
    /// Set at the first poll.
    running: Option<Running<'a>>,
}

type Running<'a> = Pin<Box<dyn Future<Output = Result<bool, KvError>> + Send + 'a>>;

impl<'a, T> Writing<'a, T> {
    pub(super) fn new(
        node: &'a NodeHandle<Kv>,
        operation: Operation,
        options: WriteOptions,
        output: fn(bool) -> T,
    ) -> Writing<'a, T> {
        Writing { node, operation: Arc::new(operation), options, output, running: None }
    }

    /// Makes the write wait until every current replica of the map has applied it. A read on any of them then
    /// returns this write or a later one.
    ///
    /// A member that fails in the meantime is not waited for. Nor is one that has
    /// [stepped aside](devts::Member::ready), whose instance does not serve until it has the write or is cut
    /// off. Nodes that join later receive the write with their snapshot.
    ///
    /// # Errors
    ///
    /// The future returns [`KvError::Unconfirmed`] if a member has not confirmed the write within 10 s. The
    /// write is not rolled back, and reaches that member eventually.
    pub fn everywhere(mut self) -> Writing<'a, T> {
        self.options.is_everywhere = true;
        self
    }

    /// See [`WritingIf::with_fsync`].
    pub(super) fn with_fsync(mut self) -> Writing<'a, T> {
        self.options.forces_fsync = true;
        self
    }
}

impl<'a> Writing<'a> {
    /// Makes the keys expire on all nodes after `ttl`, unless they are written again or
    /// [touched](crate::KvHandle::touch).
    ///
    /// Every write replaces the TTL, so a later write without one makes the key permanent.
    pub fn ttl(mut self, ttl: Duration) -> Writing<'a> {
        Arc::make_mut(&mut self.operation).set_ttl(ttl);
        self
    }
}

/// The future of [`KvHandle::create`](crate::KvHandle::create) or
/// [`KvHandle::update`](crate::KvHandle::update), which returns whether the write was applied. Set its
/// options before awaiting it.
///
/// See [`KvHandle::put`](crate::KvHandle::put) for errors and cancel safety, and
/// [`KvHandle::update`](crate::KvHandle::update) for an example.
#[derive(Debug)]
#[must_use = "nothing is written until this is awaited"]
pub struct WritingIf<'a>(pub(super) Writing<'a, bool>);

impl<'a> WritingIf<'a> {
    /// Makes the key expire on all nodes after `ttl`. See [`Writing::ttl`].
    pub fn ttl(mut self, ttl: Duration) -> WritingIf<'a> {
        Arc::make_mut(&mut self.0.operation).set_ttl(ttl);
        self
    }

    /// Makes the write wait until every current replica of the map has applied it, or a concurrent write that
    /// replaces it. See [`Writing::everywhere`].
    pub fn everywhere(self) -> WritingIf<'a> {
        WritingIf(self.0.everywhere())
    }

    /// Makes the write wait for its fsync on this node, even if its key has a prefix for which that is
    /// [deferred](Kv::set_deferred_fsync). The write is then replicated during the fsync.
    pub fn with_fsync(self) -> WritingIf<'a> {
        WritingIf(self.0.with_fsync())
    }
}

impl Future for WritingIf<'_> {
    type Output = Result<bool, KvError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx)
    }
}

impl<T> Future for Writing<'_, T> {
    type Output = Result<T, KvError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        let running =
            this.running.get_or_insert_with(|| start(this.node, this.operation.clone(), this.options));
        running.as_mut().poll(cx).map_ok(this.output)
    }
}

impl<T> fmt::Debug for Writing<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Writing").field(&self.operation).finish()
    }
}

#[inline(never)] // so that the write is compiled in this crate
fn start(node: &NodeHandle<Kv>, operation: Arc<Operation>, options: WriteOptions) -> Running<'_> {
    Box::pin(write(node, operation, options))
}

async fn write(
    node: &NodeHandle<Kv>,
    operation: Arc<Operation>,
    options: WriteOptions,
) -> Result<bool, KvError> {
    loop {
        let operation = operation.clone();
        match node.with(move |kv, cx| kv.execute_local(&operation, options, cx)).await? {
            Ok((output, replication)) => {
                if options.forces_fsync {
                    fsync(node).await?;
                }
                let Some(replication) = replication else { return Ok(output) };
                let unconfirmed = replication.wait(node).await;
                return if unconfirmed.is_empty() {
                    Ok(output)
                } else {
                    Err(KvError::Unconfirmed(unconfirmed))
                };
            }
            // Outside of a turn, `emit` waits for capacity in the outgoing buffer.
            Err(error @ KvError::Emit(_)) if error.is_retryable() => node.emit(Written::default()).await?,
            Err(error) => return Err(error),
        }
    }
}
