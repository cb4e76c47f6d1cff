//! `Collector`: gathers the events of one call of `apply`.

use super::debug_text::sorted_debug;
use super::feeds::Feeds;
use crate::machine::digest::Digester;
use crate::machine::format::guard;
use crate::support::sync::lock;
use devts::__private::write_cbor;
use devts::Event;
use std::any::Any;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};

/// An event whose type only its subscribers know.
trait AnyEvent: Any + Send {
    fn name(&self) -> &'static str;
    fn write(&self, out: &mut dyn FnMut(&[u8])) -> Result<(), String>;
}

impl<E: Event> AnyEvent for E {
    fn name(&self) -> &'static str {
        E::NAME
    }

    fn write(&self, out: &mut dyn FnMut(&[u8])) -> Result<(), String> {
        write_cbor(self, false, out).map(drop).map_err(|error| error.to_string())
    }
}

/// One call of `At::announce`.
pub(crate) struct CollectedEvent {
    pub(super) index: u64,
    pub(super) key: Vec<u8>,
    event: Box<dyn AnyEvent>,
    /// The length of the event's encoding, which stands for its size in memory.
    pub(super) len: usize,
}

impl CollectedEvent {
    pub(super) fn event<E: Event>(&self) -> Option<&E> {
        (&*self.event as &dyn Any).downcast_ref()
    }

    fn describe(&self) -> String {
        let mut digester = Digester::default();
        let written = self.event.write(&mut |bytes| digester.push(bytes)); // it has been encoded before
        let hash = written.map_or(0, |()| digester.finish().order);
        format!("`{}` {hash:016x} for \"{}\"", self.event.name(), self.key.escape_ascii())
    }
}

/// Returns a text for the reply and the events of a command, by which tests compare the replicas. It does not
/// depend on the order of a `HashMap`.
pub(crate) fn describe(reply: &dyn Debug, events: &[CollectedEvent]) -> String {
    let events = events.iter().map(|event| format!(", with the event {}", event.describe()));
    sorted_debug(reply) + &String::from_iter(events)
}

/// The announcements in the order of their commands, or the reason why one of them has failed.
pub(crate) type Collected = Result<Vec<CollectedEvent>, String>;

/// Shared by each `At` of a call, and by their clones.
pub(crate) struct Collector {
    /// Only the events that have a subscriber in these feeds are created. A test wants all.
    audience: Option<Arc<Feeds>>,
    collected: Mutex<Collected>,
}

impl Collector {
    pub(super) fn for_subscribers(feeds: Arc<Feeds>) -> Arc<Collector> {
        Arc::new(Collector { audience: Some(feeds), collected: Mutex::new(Ok(Vec::new())) })
    }

    pub(crate) fn of_everything() -> Arc<Collector> {
        Arc::new(Collector { audience: None, collected: Mutex::new(Ok(Vec::new())) })
    }

    pub(crate) fn announce<E: Event + Clone + Sync>(&self, index: u64, key: &[u8], create: &dyn Fn() -> E) {
        if self.audience.as_ref().is_none_or(|feeds| feeds.is_wanted::<E>(key)) {
            self.add(index, key, &|| Box::new(create()));
        }
    }

    /// A panic in `create` must not fail the command, which succeeds on the nodes that have no subscriber.
    fn add(&self, index: u64, key: &[u8], create: &dyn Fn() -> Box<dyn AnyEvent>) {
        let announcement = guard(|| {
            let event = create();
            let mut len = 0;
            event.write(&mut |bytes| len += bytes.len())?;
            Ok(CollectedEvent { index, key: key.into(), event, len })
        });
        match (&mut *lock(&self.collected), announcement) {
            (Ok(announcements), Ok(announcement)) => announcements.push(announcement),
            (collected @ Ok(_), Err(why)) => {
                *collected = Err(format!("cannot announce an event of command {index}: {why}"));
            }
            (Err(_), _) => {}
        }
    }

    /// Returns the events of one type so far.
    pub(crate) fn events<E: Event + Clone>(&self) -> Result<Vec<E>, String> {
        let collected = lock(&self.collected);
        Ok(collected.as_ref()?.iter().filter_map(CollectedEvent::event).cloned().collect())
    }

    pub(crate) fn take(&self) -> Collected {
        let mut announcements = std::mem::replace(&mut *lock(&self.collected), Ok(Vec::new()))?;
        // A disk machine can announce the events of its batch in any order.
        announcements.sort_by_key(|announcement| announcement.index);
        Ok(announcements)
    }
}
