//! Implements the server's type-erased view of its node for the real `Context` and `NodeHandle`.

use super::node::Store;
use crate::machine::Machine;
use crate::server::context::{AnyValue, Callback, ErasedContext, ErasedHandle, Handle, Periodic};
use devts::__private::{check_can_wait, post_turn};
use devts::errors::TurnError;
use devts::{Context, NodeHandle, NodeId};
use futures_util::future::BoxFuture;
use std::time::Duration;

impl<M: Machine> ErasedContext for Context<Store<M>> {
    fn from(&self) -> NodeId {
        Context::from(self)
    }

    fn random(&mut self) -> u64 {
        Context::random(self)
    }

    fn handle(&self) -> Handle {
        Handle::new(Context::handle(self))
    }

    fn every(&self, period: Duration, mut turn: Periodic) {
        Context::every(self, period, move |store, cx| turn(&mut store.server(), cx));
    }

    fn then_boxed(&self, future: BoxFuture<'static, Callback<()>>) {
        self.then(future, |store, cx, turn| turn(&mut store.server(), cx));
    }

    fn unblock_boxed(&self, work: Box<dyn FnOnce() -> AnyValue + Send>) -> BoxFuture<'static, AnyValue> {
        Box::pin(self.unblock(work))
    }
}

impl<M: Machine> ErasedHandle for NodeHandle<Store<M>> {
    fn with_boxed(&self, turn: Callback<AnyValue>) -> BoxFuture<'static, Result<AnyValue, TurnError>> {
        Box::pin(self.with(move |store, cx| turn(&mut store.server(), cx)))
    }

    fn check_can_wait(&self) -> Result<(), TurnError> {
        check_can_wait(self)
    }

    fn post(&self, turn: Callback<()>) {
        post_turn(self, move |store, cx| turn(&mut store.server(), cx));
    }
}
