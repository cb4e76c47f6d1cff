//! Recognizes a failure that exhausted resources have caused.
//!
//! Such a failure can hit all nodes at the same command, because they have the same limits and the same load.
//! The command is valid all the same, and skipping it would lose a write.

use devts::Error;
use devts::rt::is_full;
use std::collections::TryReserveError;
use std::error::Error as StdError;
use std::io::{self, ErrorKind};

/// `ERROR_TOO_MANY_OPEN_FILES`, or else `ENFILE` and `EMFILE`. They have no `ErrorKind`.
const OUT_OF_DESCRIPTORS: &[i32] = if cfg!(windows) { &[4] } else { &[23, 24] };

/// Returns an error and its sources. Unlike `Error::chain`, it looks into the box of `Error::from_boxed`.
pub(crate) fn causes(error: &Error) -> impl Iterator<Item = &(dyn StdError + 'static)> {
    let boxed = error.downcast_ref::<Box<dyn StdError + Send + Sync>>();
    error.chain().chain(boxed.map(|boxed| &**boxed as &dyn StdError))
}

#[derive(Clone, Copy)]
pub(crate) enum Shortage {
    Descriptors,
    Memory,
    Space,
}

impl Shortage {
    pub(crate) fn of(error: &Error) -> Option<Shortage> {
        causes(error).find_map(|cause| match cause.downcast_ref::<io::Error>().and_then(Shortage::of_io) {
            None if cause.is::<TryReserveError>() => Some(Shortage::Memory),
            None => Shortage::quoted_in(&cause.to_string()),
            shortage => shortage,
        })
    }

    pub(super) fn of_io(error: &io::Error) -> Option<Shortage> {
        if error.raw_os_error().is_some_and(|code| OUT_OF_DESCRIPTORS.contains(&code)) {
            Some(Shortage::Descriptors)
        } else if error.kind() == ErrorKind::OutOfMemory {
            Some(Shortage::Memory)
        } else {
            is_full(error).then_some(Shortage::Space)
        }
    }

    /// Finds an error of the operating system in the message of a panic, or in that of a storage engine which
    /// does not return it as its `source`.
    pub(crate) fn quoted_in(text: &str) -> Option<Shortage> {
        // How `Display` and `Debug` write the code of an `io::Error`.
        let starts = ["(os error ", "Os { code: "].into_iter().flat_map(|start| text.split(start).skip(1));
        let mut codes = starts.filter_map(|rest| rest.split_once([')', ','])?.0.parse().ok());
        codes.find_map(|code| Shortage::of_io(&io::Error::from_raw_os_error(code)))
    }

    pub(crate) fn advice(self) -> String {
        let (resource, remedy) = match self {
            Shortage::Descriptors => {
                ("file descriptors", "Bound the connections of its clients, or raise `ulimit -n`")
            }
            Shortage::Memory => ("memory", "Give it more memory"),
            Shortage::Space => ("disk space", "Free up space, or enlarge the volume"),
        };
        format!("This process has run out of {resource}. {remedy}, and restart it. No command is lost")
    }
}
