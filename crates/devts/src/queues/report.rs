//! The connections and dial failures that dial tasks and the acceptor report to the driver.

use devts_proto::LinkId;
use devts_proto::engine::DialFailure;
use devts_rt::Stream;
use std::net::SocketAddr;

/// A report to the driver.
#[derive(Debug)]
pub(crate) enum Report {
    Dialled(LinkId, Result<Dialled, DialFailure>),
    Accepted(Box<dyn Stream>, SocketAddr),
}

/// The stream of a successful dial.
#[derive(Debug)]
pub(crate) struct Dialled {
    pub(crate) stream: Box<dyn Stream>,
    pub(crate) to: SocketAddr,
}
