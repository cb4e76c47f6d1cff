//! Backs up and restores the data of a cluster, and recovers a store that has lost its quorum.
//!
//! [`Backups`] does what the commands `devts backup`, `devts restore`, `devts retire`,
//! `devts store recover` and `devts store reinstate` do. A backup covers the maps of the [`Kv`](crate::Kv)
//! nodes, including the named maps but without the sessions, and every [`Store`](crate::store::Store) with
//! its map, leases and state machine, such as the job queues. It also covers the state of each of your own
//! nodes that has a [data directory](devts::Builder::data).
//!
//! # Restoring a store from its directory
//!
//! A store can also restore itself at its first start. This is also the way to add a state machine to a store
//! that does not have one.
//!
//! 1. Stop all instances, and remove the store's subdirectory on each. For `Services`, that is `queues`.
//!    Leave `kv` alone, because it has the map and the sessions. Also remove the files of a `DiskMachine`.
//! 2. On one instance, create that subdirectory again, and copy the file into it under the name `backup`.
//! 3. Start all instances, and delete the file once they are ready.
//!
//! This restores only that store. To get the map from the file too, run `devts restore` with `--via kv`,
//! and again with `--via kv#NAME` for each named map.
//!
//! A store logs a warning at each start while its directory holds a backup that it does not restore. If it
//! would otherwise start empty, it refuses to start. `Services` also looks in `DEVTS_DATA` itself and in
//! `kv`. A `Store` that you open yourself only warns about a file `backup` in the parent of its directory.
//!
//! # Large stores
//!
//! The commands stream a store in pieces, so a `DiskMachine` can be far larger than the memory of any
//! process. They print their progress to stderr. `--timeout` applies to each MiB, and not to the whole
//! transfer. While the nodes check or install a backup, a command fails only after a further minute without
//! progress. An `install` that works on after its last record is exempt until it has run for an hour. If the
//! network is away for up to 20 s, the transfer of a store continues from its last piece.
//!
//! - **A backup** pins a snapshot on one node, which releases it after 30 s without a request. A node serves
//!   four backups at a time, and a fifth aborts the oldest.
//! - **A restore or a recovery** first copies the backup into the store's directory on every node that has a
//!   replica. A restore copies all stores before it changes any part, and changes nothing if they, or the new
//!   journal of a store, do not fit on one of these disks. A `DiskMachine` needs further space to install its
//!   copy, and so does a map. If a node stops because its disk is full, free some space and restart it. Each
//!   node deletes its copy once it has caught up, or 30 s after a restore has failed.
//! - **On new machines,** no node has a replica, so only one gets a copy.
//! - **A pipe,** such as `/dev/stdout`, is buffered in a file in `TMPDIR`, or in memory if that is full or
//!   not writable.
//!
//! The commands hold each map of a `Kv` and the states of your own nodes in memory, as the nodes do.
//!
//! # The trial of a restore
//!
//! Before any node gives up its replica, a disk machine tries to `install` the backup on one node.
//!
//! If the store has a leader and can spare a follower, that one installs the backup completely, and does not
//! serve meanwhile. It gets its state back from the others if the restore then stops. Otherwise the trial
//! ends before the last record, because the node must keep its state. If the real `install` then fails, its
//! node stops with the error, and the others wait. Fix the cause and restart that instance, and the restore
//! continues.
//!
//! # Undoing an interrupted restore
//!
//! To return to the previous store, as long as the restored one has not started:
//!
//! 1. Stop all instances.
//! 2. In each store's directory that has a file `backup.received`, keep the set of files `replaced-ID-*` that
//!    was modified last, according to `ls -t`. `ID` has 16 hex digits, and says nothing about the age. Move
//!    the store's other files away, including `backup.received`. Leave `devts.cluster` and the files of a
//!    disk machine as they are.
//! 3. Remove the prefix `replaced-ID-` from their names, and start the instances.
//! 4. If an instance stops because its machine has `the data of another store`, it had installed the backup.
//!    Move the files of its disk machine away, and start it again.
//!
//! This undoes only the restore of that store, and not that of the maps, your own nodes or an earlier store.
//!
//! # Backing up your own nodes
//!
//! The state comes from the replica that is missing the fewest events. It includes the events that the
//! responding replicas emitted before the command, unless you pass `--stale`. If even the best replica has
//! gaps, or has dropped fields that it could not read, the command fails while another replica that the
//! cluster remembers does not respond. Otherwise, or with `--stale`, it succeeds with the warning
//! `INCOMPLETE`, which is also logged and kept in the file.
//!
//! # Restoring your own nodes
//!
//! Without `--replace`, a restore overwrites only a state that has no data. A state has no data if it is
//! still what the first node started with. Once that node has restarted, only zeros and empty collections
//! count as no data. During an upgrade, a node without `#[merge]` installs the backup on a replica that can
//! read all its fields, if one is running.
//!
//! The command returns once every running replica has the state on its disk. A replica that is down or cut
//! off gets it when it returns, and never merges a replaced state back. Events that reach the others only
//! after the restore are applied on top of the backup, as far as an event history still has them. With
//! `--replace`, the replica discards the rest with a warning. **The previous state is overwritten,** so take
//! a backup first if you may need it.
//!
//! Without `--replace`, a replica that returns with events that the backup is missing merges the two states.
//! If it has no `#[merge]` hook, both sides keep their states and it logs a warning, until you choose one
//! with `--replace`.
//!
//! `--replace` does not discard the state of a cluster that is founded later, on empty disks. That state is
//! treated like the one of a returning replica. If such a cluster has merged an outdated replica, replaced
//! data can therefore return.

mod client;
mod error;
mod file;
mod outstanding;
mod progress;
mod record;
mod recover;
mod reinstate;
mod replace;
mod replicas;
mod restore;
mod restore_map;
mod restore_state;
mod source;
mod survey;
mod take;
mod take_state;
mod trial;
mod upload;
mod wait;

pub use client::Backups;
pub use error::BackupError;
pub use file::{Backup, Omitted, Part};
pub use recover::Recovery;
pub use restore::{Restored, RestoredMap};
