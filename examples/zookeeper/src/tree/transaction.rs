//! The writes to the znodes. The checks of each operation have ZooKeeper's order, which decides the error.

use super::acl::{self, Acl, Identities};
use super::znodes::{Meta, Stat, Znode, Znodes};
use super::{Change, Code, EventType, path};
use bytes::Bytes;
use devts_store::At;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// As the expected version of an operation, this matches every version.
pub const ANY_VERSION: i32 = -1;

#[derive(Debug, Serialize, Deserialize)]
pub enum Operation {
    Create(Create),
    Delete {
        path: String,
        version: i32,
    },
    SetData {
        path: String,
        data: Option<Bytes>,
        version: i32,
    },
    SetAcl {
        path: String,
        acl: Acl,
        version: i32,
    },
    Check {
        path: String,
        version: i32,
    },
    /// An operation that the server has found invalid. A multi must report its error at this position, and
    /// only if no earlier operation fails.
    Fail(Code),
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Create {
    pub path: String,
    pub data: Option<Bytes>,
    pub acl: Acl,
    pub is_ephemeral: bool,
    pub is_sequential: bool,
}

/// The znode after an operation.
#[derive(Debug)]
pub struct Written {
    pub path: String,
    pub stat: Stat,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    /// The position of the operation that has failed.
    pub position: usize,
    pub code: Code,
}

pub type Outcome = Result<Vec<Written>, Failure>;

/// Runs all operations or none.
pub(super) fn run(
    znodes: &mut Znodes,
    session: u64,
    identities: &Identities,
    operations: Vec<Operation>,
    at: &At,
) -> Outcome {
    let mut transaction = Transaction::new(znodes, at);
    let results = operations.into_iter().enumerate().map(|(position, operation)| {
        transaction.run(operation, session, identities).map_err(|code| Failure { position, code })
    });
    let outcome: Outcome = results.collect();
    match outcome {
        Ok(_) => transaction.commit(),
        Err(_) => transaction.roll_back(),
    }
    outcome
}

/// Deletes the znodes of a session that has ended, whatever their ACLs say.
pub(super) fn delete_ephemerals(znodes: &mut Znodes, session: u64, at: &At) {
    let paths = znodes.ephemerals_of(session);
    let mut transaction = Transaction::new(znodes, at);
    paths.iter().for_each(|path| transaction.remove(path));
    transaction.commit();
}

struct Transaction<'a> {
    znodes: &'a mut Znodes,
    at: &'a At,
    /// What each changed path held before.
    undo: Vec<(String, Option<Arc<Znode>>)>,
    changes: Vec<Change>,
}

impl<'a> Transaction<'a> {
    fn new(znodes: &'a mut Znodes, at: &'a At) -> Transaction<'a> {
        Transaction { znodes, at, undo: Vec::new(), changes: Vec::new() }
    }

    fn commit(self) {
        for change in self.changes {
            self.at.announce("", || change.clone());
        }
    }

    fn roll_back(self) {
        for (path, previous) in self.undo.into_iter().rev() {
            self.znodes.put(&path, previous);
        }
    }

    fn run(&mut self, operation: Operation, session: u64, identities: &Identities) -> Result<Written, Code> {
        match operation {
            Operation::Create(create) => self.create(create, session, identities),
            Operation::Delete { path, version } => self.delete(path, version, identities),
            Operation::SetData { path, data, version } => {
                let mut znode = self.writable(&path, acl::WRITE, identities)?.clone();
                check_version(version, znode.meta.version)?;
                znode.data = data;
                znode.meta.version = znode.meta.version.wrapping_add(1);
                znode.meta.mzxid = self.at.index();
                znode.meta.mtime = self.millis();
                self.record(EventType::DataChanged, &path, &znode.acl);
                Ok(self.write(path, znode))
            }
            Operation::SetAcl { path, acl, version } => {
                let mut znode = self.writable(&path, acl::ADMIN, identities)?.clone();
                check_version(version, znode.meta.aversion)?;
                znode.acl = acl;
                znode.meta.aversion = znode.meta.aversion.wrapping_add(1);
                Ok(self.write(path, znode))
            }
            Operation::Check { path, version } => {
                let stat = self.permitted(&path, acl::READ, identities)?.stat();
                check_version(version, stat.meta.version).map(|()| Written { path, stat })
            }
            Operation::Fail(code) => Err(code),
        }
    }

    fn create(&mut self, create: Create, session: u64, identities: &Identities) -> Result<Written, Code> {
        let Create { mut path, data, acl, is_ephemeral, is_sequential } = create;
        let parent = self.writable(path::parent(&path), acl::CREATE, identities)?.meta;
        if is_sequential {
            path += &format!("{:010}", parent.sequence);
        }
        if !path::is_valid(&path) {
            return Err(Code::BadArguments);
        }
        if self.znodes.get(&path).is_ok() {
            return Err(Code::NodeExists);
        }
        if parent.owner != 0 {
            return Err(Code::NoChildrenForEphemerals);
        }
        self.record(EventType::Created, &path, &acl);
        self.change_parent(&path, |parent| {
            parent.children += 1;
            parent.sequence = parent.sequence.wrapping_add(1);
        });
        let zxid = self.at.index();
        let time = self.millis();
        let owner = if is_ephemeral { session } else { 0 };
        let meta = Meta {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time,
            mtime: time,
            owner,
            ..Meta::default()
        };
        Ok(self.write(path, Znode { data, acl, meta }))
    }

    fn delete(&mut self, path: String, version: i32, identities: &Identities) -> Result<Written, Code> {
        if !path::is_valid(&path) || path == path::ROOT || path::is_reserved(&path) {
            return Err(Code::BadArguments);
        }
        self.permitted(path::parent(&path), acl::DELETE, identities)?;
        let stat = self.znodes.get(&path)?.stat();
        check_version(version, stat.meta.version)?;
        if stat.meta.children > 0 {
            return Err(Code::NotEmpty);
        }
        self.remove(&path);
        Ok(Written { path, stat })
    }

    fn permitted(&self, path: &str, permission: i32, identities: &Identities) -> Result<&Znode, Code> {
        if !path::is_valid(path) {
            return Err(Code::BadArguments);
        }
        let znode = self.znodes.get(path)?;
        znode.acl.require(permission, identities).map(|()| znode)
    }

    /// A write below the reserved znode would set a quota, which nothing would enforce.
    fn writable(&self, path: &str, permission: i32, identities: &Identities) -> Result<&Znode, Code> {
        if path::is_reserved(path) {
            return Err(Code::Unimplemented);
        }
        self.permitted(path, permission, identities)
    }

    fn write(&mut self, path: String, znode: Znode) -> Written {
        let stat = znode.stat();
        self.put(&path, Some(Arc::new(znode)));
        Written { path, stat }
    }

    fn remove(&mut self, path: &str) {
        let acl = self.znodes.get(path).expect("the znode exists").acl.clone();
        self.record(EventType::Deleted, path, &acl);
        self.put(path, None);
        self.change_parent(path, |parent| parent.children -= 1);
    }

    fn change_parent(&mut self, child: &str, change: impl FnOnce(&mut Meta)) {
        let path = path::parent(child);
        let mut parent = self.znodes.get(path).expect("a znode with children is not deleted").clone();
        change(&mut parent.meta);
        parent.meta.pzxid = self.at.index();
        self.record(EventType::ChildrenChanged, path, &parent.acl);
        self.put(path, Some(Arc::new(parent)));
    }

    fn record(&mut self, event: EventType, path: &str, acl: &Acl) {
        self.changes.push(Change::Znode { event, path: path.into(), acl: acl.clone() });
    }

    fn put(&mut self, path: &str, znode: Option<Arc<Znode>>) {
        self.undo.push((path.into(), self.znodes.put(path, znode)));
    }

    fn millis(&self) -> u64 {
        self.at.time().as_millis() as u64
    }
}

fn check_version(expected: i32, actual: i32) -> Result<(), Code> {
    if expected == ANY_VERSION || expected == actual { Ok(()) } else { Err(Code::BadVersion) }
}
