//! Records panics in runs instead of printing them. Runs are repeated many times, and the report shows each panic
//! once.

use crate::node_core::turn;
use crate::shape;
use std::cell::RefCell;
use std::panic::{self, PanicHookInfo};
use std::sync::Once;

thread_local! {
    /// The panics on this thread. `None` outside of runs.
    static PANICS: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

static HOOK: Once = Once::new();

/// Records the panics of this thread while it exists.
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

/// The panics on this thread since the last call, with their places in the code.
pub(crate) fn take() -> Vec<String> {
    PANICS.with(|panics| panics.borrow_mut().as_mut().map(std::mem::take).unwrap_or_default())
}

/// Panics of other threads go to the earlier hook.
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
            if !shape::expects_panic() {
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
    fn a_panic_is_recorded_with_its_place() {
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
