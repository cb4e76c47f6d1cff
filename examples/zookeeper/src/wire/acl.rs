//! The schemes of authentication and of ACLs: `world`, `auth` and `digest`.

use super::jute::{Reader, Writer};
use crate::tree::acl::{Acl, Entry, Grantee, Identities};
use anyhow::{Result, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use sha1::{Digest, Sha1};

/// Each operation of a multi searches an ACL, so long ones would block the store.
const MAX_ENTRIES: usize = 100;

/// Returns the identity that the credentials `user:password` stand for, or `None` for another scheme.
pub fn identity(scheme: &str, credentials: &str) -> Option<String> {
    let user = credentials.split(':').next()?;
    (scheme == "digest").then(|| format!("{user}:{}", BASE64_STANDARD.encode(Sha1::digest(credentials))))
}

/// Reads an ACL, and replaces the scheme `auth` with the caller's identities. Returns `None` if it is
/// invalid.
pub(super) fn read(reader: &mut Reader, identities: &Identities) -> Result<Option<Acl>> {
    let requested = reader.list(|reader| Ok((reader.int()?, reader.string()?, reader.string()?)))?;
    ensure!(requested.len() <= MAX_ENTRIES, "an ACL has more than {MAX_ENTRIES} entries");
    let mut entries = Vec::new();
    for (position, entry @ (permissions, scheme, id)) in requested.iter().enumerate() {
        if requested[..position].contains(entry) {
            continue;
        }
        let grantees = grantees(scheme, id, identities);
        if grantees.is_empty() {
            return Ok(None);
        }
        entries.extend(grantees.into_iter().map(|grantee| Entry { permissions: *permissions, grantee }));
        ensure!(entries.len() <= MAX_ENTRIES, "an ACL has more than {MAX_ENTRIES} entries");
    }
    Ok((!entries.is_empty()).then(|| Acl::new(entries)))
}

fn grantees(scheme: &str, id: &str, identities: &Identities) -> Vec<Grantee> {
    match scheme {
        "world" if id == "anyone" => vec![Grantee::Anyone],
        "digest" if id.split_terminator(':').count() == 2 => vec![Grantee::Digest(id.into())],
        "auth" => identities.iter().cloned().map(Grantee::Digest).collect(),
        _ => Vec::new(),
    }
}

/// Returns the bytes that the identities in an ACL take.
pub(super) fn identity_bytes(acl: &Acl) -> usize {
    let len = |entry: &Entry| if let Grantee::Digest(identity) = &entry.grantee { identity.len() } else { 0 };
    acl.entries().iter().map(len).sum()
}

impl Writer {
    pub fn acl(self, acl: &Acl) -> Writer {
        acl.entries().iter().fold(self.int(acl.entries().len() as i32), |writer, entry| {
            let writer = writer.int(entry.permissions);
            match &entry.grantee {
                Grantee::Anyone => writer.buffer("world").buffer("anyone"),
                Grantee::Digest(identity) => writer.buffer("digest").buffer(identity),
            }
        })
    }
}
