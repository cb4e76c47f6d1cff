//! Encodes what the server sends.

use super::jute::Writer;
use super::opcode;
use super::request::Opcodes;
use crate::tree::acl::Acl;
use crate::tree::transaction::{Failure, Outcome, Written};
use crate::tree::znodes::Stat;
use crate::tree::{Code, EventType};
use bytes::Bytes;
use std::cmp::Ordering;
use std::time::Duration;

/// In the place of an id, an opcode or an error code.
const NONE: i32 = -1;
const OK: i32 = 0;

/// The fields of a response after its header, or its error.
pub type Body = Result<Writer, Code>;

pub struct Response {
    /// The client's id for the request.
    pub xid: i32,
    /// The state that the response shows.
    pub zxid: u64,
    pub body: Body,
}

impl Response {
    pub fn encode(self) -> Bytes {
        let header = Writer::default().int(self.xid).long(self.zxid);
        match self.body {
            Ok(body) => header.int(OK).append(&body).finish(),
            Err(code) => header.int(code as i32).finish(),
        }
    }
}

/// A watch has fired.
pub struct Notification {
    /// The command that has triggered it. Clients do not learn it.
    pub zxid: u64,
    pub event: EventType,
    pub path: String,
    /// Only a client that may read the znode gets the notification.
    pub acl: Acl,
}

impl Notification {
    pub fn encode(self) -> Bytes {
        const CONNECTED: i32 = 3;
        let body = Writer::default().int(self.event as i32).int(CONNECTED).buffer(self.path);
        Response { xid: NONE, zxid: u64::MAX, body: Ok(body) }.encode()
    }
}

/// Returns the response to a handshake.
pub fn accepted(session: u64, password: &[u8], timeout: Duration) -> Bytes {
    const PROTOCOL_VERSION: i32 = 0;
    let is_read_only = false;
    let writer = Writer::default().int(PROTOCOL_VERSION).int(timeout.as_millis() as i32);
    writer.long(session).buffer(password).bool(is_read_only).finish()
}

/// Returns the response to the handshake for a session that no longer exists.
pub fn expired() -> Bytes {
    accepted(0, &[0; 16], Duration::ZERO)
}

impl Opcodes {
    pub fn body(&self, outcome: Outcome) -> Body {
        let body = Writer::default();
        let body = match (self, outcome) {
            (Opcodes::Single(_), Err(failure)) => return Err(failure.code),
            (Opcodes::Single(opcode), Ok(results)) => return Ok(body.written(*opcode, &results[0])),
            (Opcodes::Multi(opcodes), Ok(results)) => (opcodes.iter().zip(&results))
                .fold(body, |body, (opcode, result)| body.part(*opcode, false, OK).written(*opcode, result)),
            (Opcodes::Multi(opcodes), Err(failure)) => (0..opcodes.len())
                .map(|position| code_at(position, &failure))
                .fold(body, |body, code| body.part(NONE, false, code).int(code)),
        };
        Ok(body.part(NONE, true, NONE))
    }
}

/// Returns the result of one operation in a multi that has failed.
fn code_at(position: usize, failure: &Failure) -> i32 {
    match position.cmp(&failure.position) {
        Ordering::Less => OK,
        Ordering::Equal => failure.code as i32,
        Ordering::Greater => Code::RuntimeInconsistency as i32,
    }
}

impl Writer {
    pub fn stat(self, Stat { meta, data_len }: Stat) -> Writer {
        // `cversion` counts the creations and the deletions of children.
        let cversion = meta.sequence.wrapping_mul(2).wrapping_sub(meta.children);
        let writer = self.long(meta.czxid).long(meta.mzxid).long(meta.ctime).long(meta.mtime);
        let writer = writer.int(meta.version).int(cversion).int(meta.aversion).long(meta.owner);
        writer.int(data_len as i32).int(meta.children).long(meta.pzxid)
    }

    /// Writes the header of one part of a multi.
    pub fn part(self, opcode: i32, is_end: bool, code: i32) -> Writer {
        self.int(opcode).bool(is_end).int(code)
    }

    fn written(self, opcode: i32, Written { path, stat }: &Written) -> Writer {
        match opcode {
            opcode::CREATE => self.buffer(path),
            opcode::CREATE2 => self.buffer(path).stat(*stat),
            opcode::SET_DATA | opcode::SET_ACL => self.stat(*stat),
            _ => self,
        }
    }
}
