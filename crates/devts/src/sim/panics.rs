//! Captures panics during a run instead of printing them. A failing run is replayed many times, and its panic
//! should appear only once, in the report.

use crate::node_core::turn;
use devts_codec::schema;
use std::cell::RefCell;
use std::panic::{self, PanicHookInfo};
use std::sync::Once;

thread_local! {
    /// The panics captured on this thread, or `None` outside of a run.
    static PANICS: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

static HOOK: Once = Once::new();

/// A guard that captures this thread's panics until it is dropped.
#[derive(Debug)]
pub(crate) struct CapturePanics(());

impl CapturePanics {
    pub(crate) fn new() -> CapturePanics {
        HOOK.call_once(install);
        PANICS.with(|panics| *panics.borrow_mut() = Some(Vec::new()));
        CapturePanics(())
    }
}

impl Drop for CapturePanics {
    fn drop(&mut self) {
        PANICS.with(|panics| *panics.borrow_mut() = None);
    }
}

/// Returns the panics captured on this thread since the last call, with their source locations.
pub(crate) fn take() -> Vec<String> {
    PANICS.with(|panics| panics.borrow_mut().as_mut().map(std::mem::take).unwrap_or_default())
}

/// Installs the panic hook. Panics on threads that are not capturing are passed to the previous hook.
fn install() {
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if !capture_panic(info) {
            before(info);
        }
    }));
}

fn capture_panic(info: &PanicHookInfo<'_>) -> bool {
    PANICS.with(|panics| match panics.try_borrow_mut().as_deref_mut() {
        Ok(Some(panics)) => {
            if !schema::expects_panic() {
                panics.push(line(info));
            }
            true
        }
        _ => false,
    })
}

fn line(info: &PanicHookInfo<'_>) -> String {
    let text = turn::text(info.payload());
    match info.location() {
        Some(place) => format!("{text} ({}:{})", place.file(), place.line()),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::{CapturePanics, take};
    use std::panic::catch_unwind;

    #[test]
    fn panic_is_captured_with_its_source_location() {
        let capture = CapturePanics::new();
        assert!(catch_unwind(|| panic!("the {} is lost", "key")).is_err());
        let panics = take();
        assert!(
            panics.len() == 1
                && panics[0].starts_with("the key is lost (")
                && panics[0].contains("panics.rs:")
        );
        assert!(take().is_empty());
        drop(capture);
        assert!(take().is_empty());
    }
}
