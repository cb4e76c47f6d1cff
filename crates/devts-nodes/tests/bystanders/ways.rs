//! The list of the ways of calling devts. [`calls`](crate::calls) makes the calls.

use std::time::Duration;

/// Declares [`Way`] together with the list from which each workload is built.
macro_rules! ways {
    ($($(#[$doc:meta])* $way:ident,)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum Way {
            $($(#[$doc])* $way,)+
        }

        impl Way {
            pub(super) const ALL: &[Way] = &[$(Way::$way,)+];
        }
    };
}

ways! {
    /// A request to the peer.
    Request,
    /// A request to the owner of a key, which is the peer while all are well.
    ByKey,
    /// An event that is confirmed by `everywhere`.
    Event,
    /// Reads one block from a new channel to the peer.
    Download,
    /// Reads so much from such a channel that the time measures its throughput.
    BulkDownload,
    Command,
    Read,
    /// A command, until a subscriber of the peer has its event.
    Subscribe,
    /// A command through a `RemoteStore`.
    RemoteWrite,
    RemoteRead,
    /// A push through `RemoteQueues`.
    RemotePush,
    /// A push, until any worker has completed the job.
    Job,
    /// Waits for the next run of a schedule that completes.
    Schedule,
    /// Waits for the next step of the continuous work of a lease.
    Lease,
    /// Saves a new session.
    Login,
    /// Checks a key that any instance may own.
    RateLimit,
    /// A put, until a watcher of the peer has seen it.
    Kv,
    /// A message, until a subscriber of the peer has it.
    Topic,
    Stream,
    /// A put on a healthy instance, until the watch of a `RemoteStore` has led to its key.
    RemoteWatch,
    /// The same with a `RemoteKv`, whose first watch is on the culprit's instance.
    RemoteKvWatch,
    /// One poll of `RemoteStreams`, as in `devts stream follow`.
    RemoteStream,
    /// Downloads a backup through a `RemoteStore`.
    RemoteBackup,
}

/// The interval of the schedule, and of the steps of the continuous work.
pub(super) const PERIOD: Duration = Duration::from_secs(2);

impl Way {
    /// Returns whether the caller is no instance, but a process without a replica or an outside observer.
    pub(super) fn is_from_outside(self) -> bool {
        use Way::{
            RemoteBackup, RemoteKvWatch, RemotePush, RemoteRead, RemoteStream, RemoteWatch, RemoteWrite,
        };
        matches!(
            self,
            RemoteWrite
                | RemoteRead
                | RemotePush
                | RemoteWatch
                | RemoteKvWatch
                | RemoteStream
                | RemoteBackup
                | Way::Schedule
                | Way::Lease
        )
    }

    /// Returns whether a call waits for the state machine of the program's own store.
    pub(super) fn uses_engine(self) -> bool {
        matches!(
            self,
            Way::Command
                | Way::Read
                | Way::Subscribe
                | Way::RemoteWrite
                | Way::RemoteRead
                | Way::RemoteWatch
                | Way::RemoteBackup
        )
    }

    /// Returns by how much the time of a call depends on when it starts.
    pub(super) fn jitter(self) -> Duration {
        if matches!(self, Way::Schedule | Way::Lease) { PERIOD } else { Duration::ZERO }
    }
}

/// What an ordinary caller, a flood or an import does. Instances are given by their index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Operation {
    pub(super) way: Way,
    /// The instance that the call addresses, if its way has one.
    pub(super) peer: Option<usize>,
}

impl Operation {
    pub(super) const fn of(way: Way) -> Operation {
        Operation { way, peer: None }
    }

    pub(super) const fn to(peer: usize, way: Way) -> Operation {
        Operation { way, peer: Some(peer) }
    }
}
