//! `Watches`: which connection waits for which znode.

use crate::tree::{Change, EventType};
use crate::wire::response::Notification;
use anyhow::{Context, Result, ensure};
use futures_channel::{mpsc, oneshot};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The limit for the watches of one connection. Each counts as its path plus [`WATCH_BYTES`].
const MAX_BYTES: usize = 64 << 20;
const WATCH_BYTES: usize = 128;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Target {
    /// Includes the creation of the znode.
    Data,
    Children,
}

pub(super) struct Client {
    notifications: mpsc::UnboundedSender<Notification>,
    /// Dropping this ends the connection.
    _alive: oneshot::Sender<()>,
    watches: HashSet<(Target, Arc<str>)>,
    bytes: usize,
}

impl Client {
    pub(super) fn new(
        notifications: mpsc::UnboundedSender<Notification>,
        alive: oneshot::Sender<()>,
    ) -> Client {
        Client { notifications, _alive: alive, watches: HashSet::new(), bytes: 0 }
    }
}

/// The connections that watch each path.
type Table = HashMap<Arc<str>, HashSet<u64>>;

/// Invariant: a table has a connection for a path exactly if its client has that watch.
#[derive(Default)]
pub(super) struct Watches {
    clients: HashMap<u64, Client>,
    /// By `Target`.
    tables: [Table; 2],
}

impl Watches {
    pub(super) fn connect(&mut self, connection: u64, client: Client) {
        self.clients.insert(connection, client);
    }

    pub(super) fn is_connected(&self, connection: u64) -> bool {
        self.clients.contains_key(&connection)
    }

    pub(super) fn disconnect(&mut self, connection: u64) {
        let Some(client) = self.clients.remove(&connection) else { return };
        for (target, path) in client.watches {
            let table = &mut self.tables[target as usize];
            let connections = table.get_mut(&path).expect("the tables have each watch");
            connections.remove(&connection);
            if connections.is_empty() {
                table.remove(&path);
            }
        }
    }

    pub(super) fn add(&mut self, connection: u64, target: Target, path: &str) -> Result<()> {
        let client = self.clients.get_mut(&connection).context("the connection has ended")?;
        let path = Arc::<str>::from(path);
        if client.watches.insert((target, path.clone())) {
            client.bytes += path.len() + WATCH_BYTES;
            self.tables[target as usize].entry(path).or_default().insert(connection);
        }
        ensure!(client.bytes <= MAX_BYTES, "its watches exceed 64 MiB");
        Ok(())
    }

    pub(super) fn notify(&self, connection: u64, notification: Notification) {
        if let Some(client) = self.clients.get(&connection) {
            _ = client.notifications.unbounded_send(notification); // fails only if the connection is closing
        }
    }

    pub(super) fn dispatch(&mut self, change: &Change, zxid: u64) {
        match change {
            Change::Disconnected(connection) => self.disconnect(*connection),
            Change::Znode { .. } if self.tables.iter().all(Table::is_empty) => {}
            Change::Znode { event, path, acl } => {
                for connection in self.remove_triggered(*event, path) {
                    let notification =
                        Notification { zxid, event: *event, path: path.clone(), acl: acl.clone() };
                    self.notify(connection, notification);
                }
            }
        }
    }

    /// Removes the watches that an event triggers, and returns their connections.
    fn remove_triggered(&mut self, event: EventType, path: &str) -> HashSet<u64> {
        let targets: &[Target] = match event {
            EventType::Created | EventType::DataChanged => &[Target::Data],
            EventType::Deleted => &[Target::Data, Target::Children],
            EventType::ChildrenChanged => &[Target::Children],
        };
        let mut fired = HashSet::new();
        for target in targets {
            let Some((path, connections)) = self.tables[*target as usize].remove_entry(path) else {
                continue;
            };
            for connection in connections {
                let client = self.clients.get_mut(&connection).expect("each watch has a client");
                client.watches.remove(&(*target, path.clone()));
                client.bytes -= path.len() + WATCH_BYTES;
                fired.insert(connection);
            }
        }
        fired
    }
}
