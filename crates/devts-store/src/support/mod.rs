//! Helpers that know nothing of Raft. The nodes of `devts-nodes` use them too, through `crate::__private`.

#![allow(missing_docs, reason = "most items are public only for `devts-nodes`")]

pub mod attempt;
pub(crate) mod busy;
pub(crate) mod byte_limit;
pub mod feed;
pub mod gate;
pub mod hash;
pub(crate) mod inbox;
pub(crate) mod lanes;
pub mod limits;
pub(crate) mod logging;
pub mod network;
pub(crate) mod overload;
pub(crate) mod panic;
pub mod remote;
pub mod resume;
pub mod stall;
pub mod stamp;
mod supervision;
pub mod sync;
