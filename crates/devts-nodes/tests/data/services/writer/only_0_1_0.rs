//! The steps of the writer for 0.1.0, which has no further nodes and can back up only a store.

use crate::Writer;
use devts::{Process, Result};
use devts_nodes::Services;
use devts_nodes::store::RemoteStore;

#[derive(Clone)]
pub(crate) struct Extras;

impl Extras {
    pub(crate) async fn start(_: &Process, _: &Services) -> Result<Extras> {
        Ok(Extras)
    }
}

impl Writer {
    pub(crate) async fn write_extras(&mut self, _batch: &str) -> Result {
        let Extras = self.web.extras;
        Ok(())
    }

    pub(crate) async fn checkpoint_extras(&self) -> Result {
        Ok(())
    }

    pub(crate) async fn take_backup(&self) -> Result<Vec<u8>> {
        let node = self.web.services.store().node();
        Ok(RemoteStore::new(node, node.id()).backup().await?.into())
    }
}
