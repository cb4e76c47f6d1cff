//! `Sessions`: which connection may act for each session, and when a session expires.
//!
//! Timers do not suit sessions, because all of them would fire at the end of an outage. The leader submits
//! ticks instead, and a session starts its timeout again after an election or a long gap between two ticks.
//! Only the gaps between ticks count, because other commands can carry times from within an outage.

use super::Change;
use bytes::Bytes;
use devts_store::At;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The interval of ticks while any session exists.
pub const TICK: Duration = Duration::from_millis(500);
/// A session lasts this much longer than its timeout, so its server need not renew it for every request.
pub const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize, Deserialize)]
pub struct Connect {
    /// The session to resume, or `None` for a new one.
    pub session: Option<u64>,
    pub password: Bytes,
    pub timeout: Duration,
    /// A random id, which the server has chosen.
    pub connection: u64,
    pub seen_zxid: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Caller {
    pub session: u64,
    pub connection: u64,
}

/// Why a command has had no effect. Its connection cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The session has ended, or the password is wrong.
    Expired,
    Moved,
    EarlierWriteMissing,
    /// The client has seen a later zxid, so it comes from another store.
    ClientIsAhead,
}

#[derive(Clone, Serialize, Deserialize)]
struct Session {
    password: Bytes,
    timeout: Duration,
    deadline: Duration,
    connection: u64,
    next_write: u64,
}

impl Session {
    fn renew(&mut self, at: &At) {
        self.deadline = at.time() + RENEWAL_INTERVAL + self.timeout;
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Sessions {
    /// Cloning this takes about as long as a tick, which visits every session.
    by_id: BTreeMap<u64, Session>,
    /// The time of the last tick, and the term of its leader.
    last_tick: Duration,
    last_term: u64,
}

impl Sessions {
    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    /// Creates a session, or takes one away from its connection, whose writes may still be on their way.
    pub(super) fn connect(&mut self, connect: Connect, at: &At) -> Result<(), Refusal> {
        let Connect { session: resumed, password, timeout, connection, seen_zxid } = connect;
        if seen_zxid > at.index() {
            return Err(Refusal::ClientIsAhead);
        }
        if let Some(id) = resumed {
            let previous = self.by_id.get(&id).filter(|session| session.password == password);
            let previous = previous.ok_or(Refusal::Expired)?.connection;
            at.announce("", || Change::Disconnected(previous));
        }
        let mut session = Session { password, timeout, deadline: Duration::ZERO, connection, next_write: 0 };
        session.renew(at);
        self.by_id.insert(resumed.unwrap_or(at.index()), session);
        Ok(())
    }

    pub(super) fn renew(&mut self, caller: Caller, at: &At) -> Result<(), Refusal> {
        self.session_of(caller).map(|session| session.renew(at))
    }

    /// Checks that a write is the next one of its connection, and renews the session.
    pub(super) fn admit_write(&mut self, caller: Caller, number: u64, at: &At) -> Result<(), Refusal> {
        let session = self.session_of(caller)?;
        if number != session.next_write {
            return Err(Refusal::EarlierWriteMissing);
        }
        session.next_write += 1;
        session.renew(at);
        Ok(())
    }

    pub(super) fn close(&mut self, caller: Caller) -> Result<(), Refusal> {
        self.session_of(caller)?;
        self.by_id.remove(&caller.session);
        Ok(())
    }

    /// Applies a tick, and returns the sessions that have expired.
    pub(super) fn expire(&mut self, term: u64, at: &At) -> Vec<u64> {
        let gap = at.time() - std::mem::replace(&mut self.last_tick, at.time());
        let follows_election = term != std::mem::replace(&mut self.last_term, term);
        let mut expired = Vec::new();
        self.by_id.retain(|id, session| {
            // A client pings after a third of its timeout, so it outlasts a stall of another third.
            if follows_election || gap > session.timeout / 3 {
                session.renew(at);
            }
            let is_due = session.deadline < at.time();
            if is_due {
                at.announce("", || Change::Disconnected(session.connection));
                expired.push(*id);
            }
            !is_due
        });
        expired
    }

    fn session_of(&mut self, caller: Caller) -> Result<&mut Session, Refusal> {
        let session = self.by_id.get_mut(&caller.session).ok_or(Refusal::Expired)?;
        if session.connection == caller.connection { Ok(session) } else { Err(Refusal::Moved) }
    }
}
