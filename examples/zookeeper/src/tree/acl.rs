//! Access control lists. Each znode has its own, and inherits nothing from its parent.

use super::Code;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

pub const READ: i32 = 1;
pub const WRITE: i32 = 2;
pub const CREATE: i32 = 4;
pub const DELETE: i32 = 8;
pub const ADMIN: i32 = 16;

static OPEN: [Entry; 1] =
    [Entry { permissions: READ | WRITE | CREATE | DELETE | ADMIN, grantee: Grantee::Anyone }];

/// What a connection has authenticated as, each in the form `user:hash`.
pub type Identities = BTreeSet<String>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub permissions: i32,
    pub grantee: Grantee,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grantee {
    Anyone,
    Digest(String),
}

/// The default lets anyone do anything. Most znodes have that ACL, so it takes no memory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Acl(Option<Arc<[Entry]>>);

impl Acl {
    pub fn new(entries: Vec<Entry>) -> Acl {
        Acl((entries != OPEN).then(|| entries.into()))
    }

    pub fn entries(&self) -> &[Entry] {
        self.0.as_deref().unwrap_or(&OPEN)
    }

    /// Fails unless the caller has one of these permissions.
    pub fn require(&self, permissions: i32, identities: &Identities) -> Result<(), Code> {
        let is_caller = |grantee: &Grantee| match grantee {
            Grantee::Anyone => true,
            Grantee::Digest(identity) => identities.contains(identity),
        };
        let grants = |entry: &Entry| entry.permissions & permissions != 0 && is_caller(&entry.grantee);
        if self.entries().iter().any(grants) { Ok(()) } else { Err(Code::NoAuth) }
    }

    /// Returns the ACL as a caller may see it. Only an administrator gets the hashes of passwords.
    pub fn shown_to(&self, identities: &Identities) -> Result<Acl, Code> {
        if self.require(ADMIN, identities).is_ok() {
            return Ok(self.clone());
        }
        self.require(READ, identities)?;
        let mut entries = self.entries().to_vec();
        for entry in &mut entries {
            if let Grantee::Digest(identity) = &mut entry.grantee
                && let Some((user, _hash)) = identity.split_once(':')
            {
                *identity = format!("{user}:x");
            }
        }
        Ok(Acl::new(entries))
    }
}
