//! `Phase`: whether a node's disk is open, and whether it belongs to a store. Each phase owns the state that
//! exists only while it lasts.

use super::epoch::Epoch;
use super::founding::{Founding, SeenOffers};
use super::known::Known;
use crate::machine::erased::MachineType;
use crate::machine::replay::DecodedMachine;
use crate::raft::replica::Replica;
use crate::server::member::Member;
use crate::storage::backup::OtherKinds;
use crate::storage::blob::Blob;
use crate::storage::journal::SharedJournal;
use crate::storage::progress::Remembered;
use crate::storage::record::DurableState;
use std::io;

#[derive(Debug)]
pub(in crate::server) enum Phase {
    Closed(Box<Closed>),
    Blank(Box<Blank>),
    Member(Box<Member>),
}

/// The journal is not open. The node serves nothing, and ignores its peers.
#[derive(Debug)]
pub(in crate::server) struct Closed {
    pub(in crate::server) epoch: Epoch,
    pub(in crate::server) known: Known,
    pub(in crate::server) reason: Closure,
}

/// Why the journal is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::server) enum Closure {
    Starting,
    /// The disk has failed, and is being reopened.
    Failed,
    /// The journal is being set aside for an uploaded backup.
    Restoring,
    /// The node is stopping with an error. No phase follows.
    Halted,
    /// The store stays [down](super::down) while its node runs. No phase follows.
    Down,
}

/// The disk is open, and belongs to no store yet.
#[derive(Debug)]
pub(in crate::server) struct Blank {
    pub(in crate::server) epoch: Epoch,
    pub(in crate::server) known: Known,
    pub(in crate::server) journal: SharedJournal,
    /// What the directory remembers of its peers, which matters once the node is a member.
    pub(in crate::server) remembered: Remembered,
    /// The state from which the store starts, if this node founds it.
    pub(in crate::server) backup: Option<Backup>,
    pub(in crate::server) founding: Founding,
    pub(in crate::server) seen: SeenOffers,
}

impl Blank {
    pub(in crate::server) fn new(
        known: Known,
        journal: SharedJournal,
        remembered: Remembered,
        backup: Option<Backup>,
    ) -> Blank {
        Blank {
            epoch: Epoch::default(),
            known,
            journal,
            remembered,
            backup,
            founding: Founding::Unprepared,
            seen: SeenOffers::default(),
        }
    }
}

/// A backup that was found in a blank directory.
#[derive(Debug)]
pub(in crate::server) struct Backup {
    pub(in crate::server) saved: DurableState,
    pub(in crate::server) loaded: DecodedMachine,
    /// The state of a disk machine, until its installation starts.
    pub(in crate::server) image: Option<Blob>,
    pub(in crate::server) other_kinds: OtherKinds,
}

/// An error that ends the phase.
#[derive(Debug)]
pub(in crate::server) enum Fault {
    /// The state in memory may be ahead of the disk, so the node recovers as from a crash.
    Disk(io::Error),
    /// Only an operator can help, so the node stops with this error.
    Halt(String),
    /// Like `Halt`, and the node [does not start again](super::marks) with this state.
    Diverged(String),
}

impl Phase {
    pub(in crate::server) fn initial(machine_type: MachineType) -> Phase {
        Phase::closed(Closure::Starting, Known::new(0, machine_type, None))
    }

    pub(in crate::server) fn closed(reason: Closure, known: Known) -> Phase {
        Phase::Closed(Box::new(Closed { epoch: Epoch::default(), known, reason }))
    }

    pub(in crate::server) fn closure(&self) -> Option<Closure> {
        match self {
            Phase::Closed(closed) => Some(closed.reason),
            Phase::Blank(_) | Phase::Member(_) => None,
        }
    }

    pub(in crate::server) fn member(&self) -> Option<&Member> {
        match self {
            Phase::Member(member) => Some(member),
            Phase::Closed(_) | Phase::Blank(_) => None,
        }
    }

    pub(in crate::server) fn member_mut(&mut self) -> Option<&mut Member> {
        match self {
            Phase::Member(member) => Some(member),
            Phase::Closed(_) | Phase::Blank(_) => None,
        }
    }

    pub(in crate::server) fn replica(&self) -> Option<&Replica> {
        self.member().map(|member| &member.replica)
    }

    pub(super) fn is_blank_without_backup(&self) -> bool {
        matches!(self, Phase::Blank(blank) if blank.backup.is_none())
    }

    pub(in crate::server) fn journal(&self) -> Option<&SharedJournal> {
        match self {
            Phase::Closed(_) => None,
            Phase::Blank(blank) => Some(&blank.journal),
            Phase::Member(member) => Some(member.persistence.journal()),
        }
    }

    pub(in crate::server) fn epoch(&self) -> &Epoch {
        match self {
            Phase::Closed(closed) => &closed.epoch,
            Phase::Blank(blank) => &blank.epoch,
            Phase::Member(member) => &member.epoch,
        }
    }

    pub(in crate::server) fn known(&self) -> &Known {
        match self {
            Phase::Closed(closed) => &closed.known,
            Phase::Blank(blank) => &blank.known,
            Phase::Member(member) => &member.known,
        }
    }

    pub(in crate::server) fn known_mut(&mut self) -> &mut Known {
        match self {
            Phase::Closed(closed) => &mut closed.known,
            Phase::Blank(blank) => &mut blank.known,
            Phase::Member(member) => &mut member.known,
        }
    }
}
