//! Takes the backup of a single store.

use bytes::Bytes;
use devts::errors::RequestError;
use devts_store::__private::Download;
use devts_store::RemoteStore;

/// Returns the store's section of a backup, which a new store also accepts as its file `backup`.
pub async fn download(store: RemoteStore) -> Result<Bytes, RequestError> {
    let mut download = Download::new(store, false);
    let mut file = Vec::new();
    loop {
        let (piece, is_last) = download.next_piece().await?;
        file.extend_from_slice(&piece);
        if is_last {
            return Ok(file.into());
        }
    }
}
