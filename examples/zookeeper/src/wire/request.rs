//! Parses what a client sends. An error means that the packet is malformed or exceeds a limit.

use super::jute::Reader;
use super::{MAX_PACKET_BYTES, acl, opcode};
use crate::tree::Code;
use crate::tree::acl::{Acl, Identities};
use crate::tree::transaction::{Create, Operation};
use anyhow::{Result, ensure};
use bytes::Bytes;

const EPHEMERAL: i32 = 1;
const SEQUENTIAL: i32 = 2;

/// The first packet of a connection.
pub struct Handshake {
    pub seen_zxid: u64,
    pub timeout_millis: i32,
    pub session: Option<u64>,
    pub password: Bytes,
}

impl Handshake {
    pub fn parse(packet: &[u8]) -> Result<Handshake> {
        let mut reader = Reader(packet);
        let _protocol_version = reader.int()?;
        Ok(Handshake {
            seen_zxid: reader.long()?,
            timeout_millis: reader.int()?,
            session: Some(reader.long()?).filter(|session| *session != 0),
            password: reader.data()?.unwrap_or_default(),
        })
    }
}

pub enum Request {
    Write {
        opcodes: Opcodes,
        operations: Vec<Operation>,
    },
    Read(Read),
    Sync {
        path: String,
    },
    SetWatches(SetWatches),
    /// `None` if the scheme is not implemented.
    Auth {
        identity: Option<String>,
    },
    Ping,
    Close,
    Unimplemented {
        opcode: i32,
    },
}

/// The opcodes of a write, which determine the fields of its response.
pub enum Opcodes {
    Single(i32),
    Multi(Vec<i32>),
}

pub struct Read {
    pub query: Query,
    pub path: String,
    pub sets_watch: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Query {
    Exists,
    Data,
    Acl,
    Children,
    ChildrenAndStat,
}

/// The watches that a client had on its previous connection.
pub struct SetWatches {
    pub seen_zxid: u64,
    pub data: Vec<String>,
    /// On znodes that did not exist.
    pub creation: Vec<String>,
    pub children: Vec<String>,
}

impl Request {
    /// Returns the client's id for the request, and the request.
    pub fn parse(packet: &[u8], identities: &Identities) -> Result<(i32, Request)> {
        let mut parser = Parser { reader: Reader(packet), identities, identity_bytes: 0 };
        Ok((parser.reader.int()?, parser.request()?))
    }
}

struct Parser<'a> {
    reader: Reader<'a>,
    identities: &'a Identities,
    /// Of all ACLs so far. The scheme `auth` can make them far larger than their packet.
    identity_bytes: usize,
}

impl Parser<'_> {
    fn request(&mut self) -> Result<Request> {
        let reader = &mut self.reader;
        Ok(match reader.int()? {
            opcode::EXISTS => self.read(Query::Exists)?,
            opcode::GET_DATA => self.read(Query::Data)?,
            opcode::GET_ACL => self.read(Query::Acl)?,
            opcode::GET_CHILDREN => self.read(Query::Children)?,
            opcode::GET_CHILDREN2 => self.read(Query::ChildrenAndStat)?,
            opcode::SYNC => Request::Sync { path: reader.string()? },
            opcode::SET_WATCHES => Request::SetWatches(SetWatches {
                seen_zxid: reader.long()?,
                data: reader.list(Reader::string)?,
                creation: reader.list(Reader::string)?,
                children: reader.list(Reader::string)?,
            }),
            opcode::AUTH => {
                let _unused_type = reader.int()?;
                Request::Auth { identity: acl::identity(&reader.string()?, &reader.string()?) }
            }
            opcode::PING => Request::Ping,
            opcode::CLOSE => Request::Close,
            opcode::MULTI => self.multi()?,
            opcode => match self.operation(opcode)? {
                Some(operation) => {
                    Request::Write { opcodes: Opcodes::Single(opcode), operations: vec![operation] }
                }
                None => Request::Unimplemented { opcode },
            },
        })
    }

    fn read(&mut self, query: Query) -> Result<Request> {
        let path = self.reader.string()?;
        let sets_watch = query != Query::Acl && self.reader.bool()?;
        Ok(Request::Read(Read { query, path, sets_watch }))
    }

    fn multi(&mut self) -> Result<Request> {
        let mut opcodes = Vec::new();
        let mut operations = Vec::new();
        loop {
            let opcode = self.reader.int()?;
            let is_end = self.reader.bool()?;
            let _unused_error = self.reader.int()?;
            if is_end {
                return Ok(Request::Write { opcodes: Opcodes::Multi(opcodes), operations });
            }
            let Some(operation) = self.operation(opcode)? else {
                return Ok(Request::Unimplemented { opcode });
            };
            opcodes.push(opcode);
            operations.push(operation);
        }
    }

    /// Returns `None` for an opcode that is not implemented.
    fn operation(&mut self, opcode: i32) -> Result<Option<Operation>> {
        let reader = &mut self.reader;
        Ok(Some(match opcode {
            opcode::CREATE | opcode::CREATE2 => self.create()?,
            opcode::DELETE => Operation::Delete { path: reader.string()?, version: reader.int()? },
            opcode::SET_DATA => {
                Operation::SetData { path: reader.string()?, data: reader.data()?, version: reader.int()? }
            }
            opcode::SET_ACL => self.set_acl()?,
            opcode::CHECK => Operation::Check { path: reader.string()?, version: reader.int()? },
            _ => return Ok(None),
        }))
    }

    fn create(&mut self) -> Result<Operation> {
        let path = self.reader.string()?;
        let data = self.reader.data()?;
        let acl = self.acl()?;
        let flags = self.reader.int()?;
        // The other flags are for containers and for znodes with a TTL.
        if flags & !(EPHEMERAL | SEQUENTIAL) != 0 {
            return Ok(Operation::Fail(Code::Unimplemented));
        }
        let Some(acl) = acl else { return Ok(Operation::Fail(Code::InvalidAcl)) };
        let is_ephemeral = flags & EPHEMERAL != 0;
        let is_sequential = flags & SEQUENTIAL != 0;
        Ok(Operation::Create(Create { path, data, acl, is_ephemeral, is_sequential }))
    }

    fn set_acl(&mut self) -> Result<Operation> {
        let path = self.reader.string()?;
        let acl = self.acl()?;
        let version = self.reader.int()?;
        Ok(acl.map_or(Operation::Fail(Code::InvalidAcl), |acl| Operation::SetAcl { path, acl, version }))
    }

    fn acl(&mut self) -> Result<Option<Acl>> {
        let acl = acl::read(&mut self.reader, self.identities)?;
        self.identity_bytes += acl.as_ref().map_or(0, acl::identity_bytes);
        ensure!(self.identity_bytes <= MAX_PACKET_BYTES, "the ACLs of a request exceed 1 MiB");
        Ok(acl)
    }
}
