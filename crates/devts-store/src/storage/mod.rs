//! The replicated map, and its formats on disk: journal records, checkpoints and backups.

pub(crate) mod activity;
pub(crate) mod appender;
pub(crate) mod archive;
pub(crate) mod backup;
pub(crate) mod blob;
pub(crate) mod checked_file;
pub(crate) mod discard;
pub(crate) mod encoded;
pub(crate) mod excerpt;
pub(crate) mod gaps;
pub(crate) mod incoming;
pub(crate) mod journal;
pub(crate) mod lost_store;
pub(crate) mod map;
pub(crate) mod misplaced;
pub(crate) mod parser;
pub(crate) mod progress;
pub(crate) mod proposal;
pub(crate) mod record;
pub(crate) mod retained;
pub(crate) mod scratch;
pub(crate) mod temporary;
