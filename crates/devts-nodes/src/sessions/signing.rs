//! Signs the ids of empty sessions, which reach a client although nothing is stored.
//!
//! `Session::clear` skips the load, so a login that starts with it saves under the id from the cookie, and a
//! save cannot change that id. The signature tells an id that the store has issued from one that the client
//! has chosen. It is valid for as long as its secret is in the map. A secret grants no access to any session.

use super::keys::scan;
use crate::kv::error::KvError;
use crate::kv::handle::KvHandle;
use bytes::Bytes;
use devts::Cluster;
use devts::toolkit::warn_throttled;
use sha2::{Digest, Sha256};
use std::time::Duration;
use tower_sessions_core::session::Id;

const SECRET_PREFIX: &str = "sessions/secret/";
/// No longer than the tombstone of a logout is kept, so that a logged-out id is never accepted as a new one.
const SECRET_TTL: Duration = Duration::from_hours(7 * 24);
/// How long a secret signs new ids.
const ROTATION: Duration = Duration::from_hours(24);
/// How many of the 16 bytes of a signed id are random. The rest is the signature.
const RANDOM_BYTES: usize = 11;

/// Replaces the last bytes of a random id with a signature. `new_secret` is stored if no secret is recent.
/// Returns `None` if the map has no secret even then.
pub(super) async fn sign(kv: &KvHandle, id: Id, new_secret: Id) -> Result<Option<Id>, KvError> {
    let mut newest = secrets(kv).await?.into_iter().max();
    if newest.as_ref().is_none_or(|(remaining, _)| *remaining < SECRET_TTL - ROTATION) {
        // Concurrent requests on one node choose the same key, and two nodes never do.
        let node = kv.node();
        let key =
            format!("{SECRET_PREFIX}{}/{}", node.id().get(), node.wall().as_secs() / ROTATION.as_secs());
        // A full disk or a slow replica must not fail a request that stores nothing. The next one retries.
        _ = kv.create(key, new_secret.to_string()).ttl(SECRET_TTL).everywhere().await;
        newest = secrets(kv).await?.into_iter().max();
    }
    Ok(newest.map(|(_, secret)| with_signature(id, &secret)))
}

pub(super) async fn is_signed(kv: &KvHandle, id: Id) -> Result<bool, KvError> {
    Ok(secrets(kv).await?.iter().any(|(_, secret)| with_signature(id, secret) == id))
}

/// Reports the logout of an unknown id that no known secret has signed, while a secret may be missing. Such
/// an id looks the same whether it is random or its secret has not arrived, so both are reported.
pub(super) fn report_ignored_logout(node: &Cluster) {
    let counted = "logouts of ids that this node could not recognize";
    node.increment_counter("devts_sessions_logouts_ignored_total", counted, 1);
    let text = "ignored a logout of an unknown session id, while this instance is catching up or cannot reach \
                another one. If that instance has issued the id, the session is still valid. This is harmless if \
                the cookie is old or made up, or if a login without a session has called `cycle_id`";
    warn_throttled(node, "devts::sessions", "ignored logout", text);
}

/// Returns each secret after its remaining TTL.
async fn secrets(kv: &KvHandle) -> Result<Vec<(Duration, Bytes)>, KvError> {
    kv.inspect(|map, node| {
        let with_ttl = |(key, secret): (&str, &Bytes)| Some((map.remaining_ttl(key, node)?, secret.clone()));
        scan(map, SECRET_PREFIX).filter_map(with_ttl).collect()
    })
    .await
}

/// The input has a fixed length and the digest is truncated, so a keyed hash needs no HMAC construction.
pub(super) fn with_signature(id: Id, secret: &[u8]) -> Id {
    let mut bytes = id.0.to_le_bytes();
    let (random, signature) = bytes.split_at_mut(RANDOM_BYTES);
    let digest = Sha256::new().chain_update(secret).chain_update(random).finalize();
    signature.copy_from_slice(&digest[..signature.len()]);
    Id(i128::from_le_bytes(bytes))
}
