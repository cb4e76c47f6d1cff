//! What `devts-nodes` needs beyond the public API: shared helpers, and the requests and files of its backups.
//!
//! These items may change in any release, so `devts-nodes` depends on an exact version of this crate.

pub use crate::api::handle::{applied_index, urgent};
pub use crate::api::node::store_in_process;
pub use crate::disk_machine::engine::Trial;
pub use crate::machine::Never;
pub use crate::machine::lossless::decode_without_loss;
pub use crate::remote::download::Download;
pub use crate::remote::lead::LeadRequest;
pub use crate::remote::machine::call_machine;
pub use crate::remote::replicas::avoid_sick_replica;
pub use crate::remote::route::Effect;
pub use crate::server::life_cycle::founding::ChooseImport;
pub use crate::server::life_cycle::restore::replace::{Condition, Replace};
pub use crate::server::life_cycle::restore::survey::{Survey, SurveyRequest};
pub use crate::server::life_cycle::restore::upload::{CheckUpload, Upload};
pub use crate::server::life_cycle::second_store::Reinstate;
pub use crate::status::overview::{Health, ReplicaOverview, Role, StoreOverview};
pub use crate::status::{leases_of, status_rank, status_within};
pub use crate::storage::archive::{Archive, ArchiveWriter, KV, Section, StoreFile};
pub use crate::storage::backup::SKIPPED_VERSIONS;
pub use crate::support::logging::escape_controls;
pub use crate::support::{attempt, feed, gate, hash, limits, network, remote, resume, stall, stamp, sync};
