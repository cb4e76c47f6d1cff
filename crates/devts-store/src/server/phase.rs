//! `Phase`: whether a node's disk is open, and whether it belongs to a store. Each phase owns the state that
//! exists only while it lasts.

use super::epoch::Epoch;
use super::founding::{Founding, SeenOffers};
use super::known::Known;
use super::member::Member;
use crate::machine::erased::MachineType;
use crate::machine::replay::DecodedMachine;
use crate::raft::replica::Replica;
use crate::storage::blob::Blob;
use crate::storage::journal::SharedJournal;
use crate::storage::progress::Remembered;
use crate::storage::record::DurableState;
use std::io;

#[derive(Debug)]
pub(super) enum Phase {
    Closed(Box<Closed>),
    Blank(Box<Blank>),
    Member(Box<Member>),
}

/// The journal is not open. The node serves nothing, and ignores its peers.
#[derive(Debug)]
pub(super) struct Closed {
    pub(super) epoch: Epoch,
    pub(super) known: Known,
    pub(super) reason: Closure,
}

/// Why the journal is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Closure {
    Starting,
    /// The disk has failed, and is being reopened.
    Failed,
    /// The journal is being set aside for an uploaded backup.
    Restoring,
    /// The node is stopping with an error. No phase follows.
    Halted,
}

/// The disk is open, and belongs to no store yet.
#[derive(Debug)]
pub(super) struct Blank {
    pub(super) epoch: Epoch,
    pub(super) known: Known,
    pub(super) journal: SharedJournal,
    /// What the directory remembers of its peers, which matters once the node is a member.
    pub(super) remembered: Remembered,
    /// The state from which the store starts, if this node founds it.
    pub(super) backup: Option<Backup>,
    pub(super) founding: Founding,
    pub(super) seen: SeenOffers,
}

impl Blank {
    pub(super) fn new(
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
pub(super) struct Backup {
    pub(super) saved: DurableState,
    pub(super) loaded: DecodedMachine,
    /// The state of a disk machine, until its installation starts.
    pub(super) image: Option<Blob>,
}

/// An error that ends the phase.
#[derive(Debug)]
pub(super) enum Fault {
    /// The state in memory may be ahead of the disk, so the node recovers as from a crash.
    Disk(io::Error),
    /// Only an operator can help, so the node stops with this error.
    Halt(String),
    /// Like `Halt`, and the node [does not start again](super::marks) with this state.
    Diverged(String),
}

impl Phase {
    pub(super) fn initial(machine_type: MachineType) -> Phase {
        Phase::closed(Closure::Starting, Known::new(0, machine_type, None))
    }

    pub(super) fn closed(reason: Closure, known: Known) -> Phase {
        Phase::Closed(Box::new(Closed { epoch: Epoch::default(), known, reason }))
    }

    pub(super) fn closure(&self) -> Option<Closure> {
        match self {
            Phase::Closed(closed) => Some(closed.reason),
            Phase::Blank(_) | Phase::Member(_) => None,
        }
    }

    pub(super) fn member(&self) -> Option<&Member> {
        match self {
            Phase::Member(member) => Some(member),
            Phase::Closed(_) | Phase::Blank(_) => None,
        }
    }

    pub(super) fn member_mut(&mut self) -> Option<&mut Member> {
        match self {
            Phase::Member(member) => Some(member),
            Phase::Closed(_) | Phase::Blank(_) => None,
        }
    }

    pub(super) fn replica(&self) -> Option<&Replica> {
        self.member().map(|member| &member.replica)
    }

    pub(super) fn is_blank_without_backup(&self) -> bool {
        matches!(self, Phase::Blank(blank) if blank.backup.is_none())
    }

    pub(super) fn journal(&self) -> Option<&SharedJournal> {
        match self {
            Phase::Closed(_) => None,
            Phase::Blank(blank) => Some(&blank.journal),
            Phase::Member(member) => Some(&member.journal),
        }
    }

    pub(super) fn epoch(&self) -> &Epoch {
        match self {
            Phase::Closed(closed) => &closed.epoch,
            Phase::Blank(blank) => &blank.epoch,
            Phase::Member(member) => &member.epoch,
        }
    }

    pub(super) fn known(&self) -> &Known {
        match self {
            Phase::Closed(closed) => &closed.known,
            Phase::Blank(blank) => &blank.known,
            Phase::Member(member) => &member.known,
        }
    }

    pub(super) fn known_mut(&mut self) -> &mut Known {
        match self {
            Phase::Closed(closed) => &mut closed.known,
            Phase::Blank(blank) => &mut blank.known,
            Phase::Member(member) => &mut member.known,
        }
    }
}
