//! The state machine: the znodes and the sessions. It knows nothing of sockets or of their encoding.

pub mod acl;
pub mod path;
pub mod sessions;
pub mod transaction;
pub mod znodes;

use acl::{Acl, Identities};
use devts_store::{At, Machine};
use serde::{Deserialize, Serialize};
use sessions::{Caller, Connect, Refusal, Sessions};
use transaction::{Operation, Outcome};
use znodes::Znodes;

/// ZooKeeper's error codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Code {
    RuntimeInconsistency = -2,
    Unimplemented = -6,
    BadArguments = -8,
    NoNode = -101,
    NoAuth = -102,
    BadVersion = -103,
    NoChildrenForEphemerals = -108,
    NodeExists = -110,
    NotEmpty = -111,
    InvalidAcl = -114,
    AuthFailed = -115,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Tree {
    pub znodes: Znodes,
    pub sessions: Sessions,
    /// The index of the last command. Clients use it as ZooKeeper's transaction id.
    pub zxid: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Command {
    Connect(Connect),
    /// Runs all operations or none, and renews the session.
    Write {
        caller: Caller,
        /// A connection numbers its writes from 0. If one is lost, the later ones must not skip it.
        number: u64,
        #[serde(default, skip_serializing_if = "Identities::is_empty")]
        identities: Identities,
        operations: Vec<Operation>,
    },
    Renew(Caller),
    Close(Caller),
    /// Expires the sessions that are due. The leader submits it with its term.
    Tick {
        term: u64,
    },
}

#[derive(Debug)]
pub struct Applied {
    /// The index of the command, which is also the id of a new session.
    pub zxid: u64,
    pub outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventType {
    Created = 1,
    Deleted = 2,
    DataChanged = 3,
    ChildrenChanged = 4,
}

/// What the servers have to pass on to their connections.
#[derive(Clone, Debug, Serialize, Deserialize, devts::Event)]
#[event("zookeeper.change")]
pub enum Change {
    Znode {
        event: EventType,
        path: String,
        /// Who may learn of the change. The store encodes an event only to measure it, and this is shared.
        #[serde(skip)]
        acl: Acl,
    },
    /// The session of this connection has expired, or has moved to another connection.
    Disconnected(u64),
}

impl Machine for Tree {
    const NAME: &'static str = "zookeeper";
    /// A packet has up to 1 MiB, and grows by the names of the fields.
    const MAX_COMMAND_BYTES: usize = 8 << 20;
    type Command = Command;
    type Reply = Result<Applied, Refusal>;

    fn apply(&mut self, command: Command, at: &mut At) -> Self::Reply {
        self.zxid = at.index();
        let mut outcome = Ok(Vec::new());
        match command {
            Command::Connect(connect) => self.sessions.connect(connect, at)?,
            Command::Write { caller, number, identities, operations } => {
                self.sessions.admit_write(caller, number, at)?;
                outcome = transaction::run(&mut self.znodes, caller.session, &identities, operations, at);
            }
            Command::Renew(caller) => self.sessions.renew(caller, at)?,
            Command::Close(caller) => {
                self.sessions.close(caller)?;
                transaction::delete_ephemerals(&mut self.znodes, caller.session, at);
            }
            Command::Tick { term } => {
                for session in self.sessions.expire(term, at) {
                    transaction::delete_ephemerals(&mut self.znodes, session, at);
                }
            }
        }
        Ok(Applied { zxid: self.zxid, outcome })
    }

    fn cheap_copy(&self) -> Option<Tree> {
        Some(self.clone())
    }

    /// A full store still needs sessions, or no client could delete anything.
    fn makes_room(command: &Command) -> bool {
        let Command::Write { operations, .. } = command else { return true };
        operations
            .iter()
            .all(|operation| matches!(operation, Operation::Delete { .. } | Operation::Check { .. }))
    }
}
