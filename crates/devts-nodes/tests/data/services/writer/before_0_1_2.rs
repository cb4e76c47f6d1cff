//! The steps of the writer for 0.1.0 and 0.1.1, which have neither disk machines nor versioned states.

use crate::Writer;
use devts::{Process, Result};

#[derive(Clone)]
pub(crate) struct OwnData;

impl OwnData {
    pub(crate) async fn start(_: &Process) -> Result<OwnData> {
        Ok(OwnData)
    }
}

impl Writer {
    pub(crate) async fn write_own_data(&self, _batch: &str) -> Result {
        let OwnData = self.web.own_data;
        Ok(())
    }

    pub(crate) async fn checkpoint_own_data(&self) -> Result {
        Ok(())
    }

    pub(crate) async fn leave_follower_behind(&self) -> Result {
        Ok(())
    }

    pub(crate) async fn write_unsynced_note(&self) -> Result {
        Ok(())
    }
}
