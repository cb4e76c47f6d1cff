//! The entries of a `Kv`, as the page shows them.

use super::{BUSY_TIMEOUT, HttpError, unavailable};
use crate::{Kv, KvHandle, redact_key};
use axum::body::Bytes;
use futures_util::future::{Either, select};
use std::pin::pin;

/// The maximum number of entries to show, and of characters to show per value. `page.html` and `page.css`
/// repeat the number of entries.
const ENTRIES: usize = 500;
const VALUE: usize = 400;

/// A key, its possibly truncated value, and whether the value can be edited losslessly in a single-line
/// field.
pub(super) type Row = (String, String, bool);

pub(super) enum Rows {
    Changed(Vec<Row>),
    Unchanged,
    /// The node has not responded in time, so the entries may have changed.
    Busy,
}

/// Returns the entries to show, unless their digest is `seen`.
pub(super) async fn rows(store: &KvHandle, seen: &mut Option<u64>) -> Result<Rows, HttpError> {
    let node = store.node();
    let known = *seen;
    let read = node.with(move |kv, _| {
        let digest = Some(kv.store().digest());
        (digest != known).then(|| (digest, first(kv)))
    });
    let Either::Left((read, _)) = select(pin!(read), pin!(node.sleep(BUSY_TIMEOUT))).await else {
        return Ok(Rows::Busy);
    };
    let Some((digest, entries)) = read.map_err(unavailable)? else { return Ok(Rows::Unchanged) };
    *seen = digest;
    Ok(Rows::Changed(entries.into_iter().map(row).collect()))
}

/// Copies only the entries that are shown, because this blocks the node.
fn first(kv: &Kv) -> Vec<(String, Bytes)> {
    kv.store()
        .scan("")
        .take(ENTRIES)
        .map(|(key, value)| (redact_key(key).into_owned(), value.clone()))
        .collect()
}

fn row((key, value): (String, Bytes)) -> Row {
    let start = &value[..value.len().min(4 * (VALUE + 1))]; // a UTF-8 character has at most four bytes
    let text = String::from_utf8_lossy(start);
    if let Some((end, _)) = text.char_indices().nth(VALUE) {
        return (key, format!("{}…", &text[..end]), false);
    }
    let is_editable = text.as_bytes() == value && !text.contains(['\n', '\r']);
    (key, text.into_owned(), is_editable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_hide_session_ids() -> devts::Result {
        devts::block_on(async {
            let kv = KvHandle::from(devts::join((), Kv::default()).await?);
            kv.put("session/q2UpaXhwXGtbm0Tb1Ad-_w", "{}").await?;
            let Ok(Rows::Changed(rows)) = rows(&kv, &mut None).await else { panic!("no rows") };
            assert!(rows[0].0.starts_with("session/(hidden "), "{rows:?}");
            Ok(kv.node().stop().await?)
        })
    }
}
