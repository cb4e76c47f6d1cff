//! A conformance suite for runtime adapters, with one named check for each requirement of [`Runtime`].
//!
//! ```
//! # use devts_rt::{BoxFuture, Runtime};
//! # use std::sync::Arc;
//! # fn my_runtime() -> Arc<dyn Runtime> { unimplemented!() }
//! # fn my_block_on(future: BoxFuture<()>) { devts_rt::conformance::park_on(future) }
//! mod conformance {
//!     # use super::*;
//!     devts_rt::conformance_tests!(super::my_runtime(), super::my_block_on);
//! }
//! # fn main() {}
//! ```
//!
//! The macro generates one `#[test]` per check. You can also run a single check by name with [`check`], or
//! all checks with [`check_all`]. A check that hangs fails after one minute. The checks do not measure
//! performance. Those of [`Runtime::disk`] use the temporary directory of the system.

mod connecting;
mod disk;
mod random;
mod streams;
mod tasks;
mod time;
mod tools;

use crate::{BoxFuture, Runtime};
use std::fmt;
use std::sync::Arc;

pub use tools::park_on;

/// A check of one requirement of [`Runtime`].
#[derive(Clone, Copy)]
pub struct Check {
    /// The name of the check and of its generated `#[test]`.
    pub name: &'static str,
    /// Whether the check uses OS threads or OS sockets directly, bypassing the runtime.
    pub threads: bool,
    run: fn(Arc<dyn Runtime>) -> BoxFuture<()>,
}

impl Check {
    /// Runs the check. The returned future panics if the check fails or takes longer than one minute.
    pub fn run(&self, runtime: Arc<dyn Runtime>) -> BoxFuture<()> {
        Box::pin(tools::with_timeout(self.name, (self.run)(runtime)))
    }
}

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Check").field(&self.name).finish()
    }
}

/// Runs the check named `name`.
///
/// # Panics
///
/// Panics if the check fails, or if there is no check with this name.
pub fn check(name: &str, runtime: Arc<dyn Runtime>, block_on: impl FnOnce(BoxFuture<()>)) {
    let check = CHECKS.iter().find(|check| check.name == name);
    block_on(
        check
            .unwrap_or_else(|| panic!("unknown check `{name}`: see `CHECKS` for the available names"))
            .run(runtime),
    );
}

/// Runs all checks, one after another.
///
/// # Panics
///
/// Panics if a check fails.
pub fn check_all(runtime: Arc<dyn Runtime>, block_on: impl Fn(BoxFuture<()>)) {
    for check in CHECKS {
        block_on(check.run(Arc::clone(&runtime)));
    }
}

/// Generates one `#[test]` per check in the current module.
///
/// The first argument is an expression that evaluates to an `Arc<dyn Runtime>`. The second is a function that
/// runs a `BoxFuture<()>` to completion. Both are evaluated once per test.
///
/// For a runtime that only works on a single thread, put `one thread,` before the arguments. This omits the
/// checks that need other threads.
#[macro_export]
macro_rules! conformance_tests {
    (one thread, $runtime:expr, $block_on:expr $(,)?) => {
        $crate::__each_check! { [$crate::__conformance_tests_of_one_thread] { $runtime, $block_on } }
    };
    ($runtime:expr, $block_on:expr $(,)?) => {
        $crate::__each_check! { [$crate::__conformance_tests] { $runtime, $block_on } }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __conformance_tests {
    ({ $runtime:expr, $block_on:expr } { $($module:ident :: $name:ident)* } { $($other:ident :: $more:ident)* }) => {
        $(
            #[test]
            fn $name() {
                $crate::conformance::check(stringify!($name), $runtime, $block_on);
            }
        )*
        $(
            #[test]
            fn $more() {
                $crate::conformance::check(stringify!($more), $runtime, $block_on);
            }
        )*
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __conformance_tests_of_one_thread {
    ({ $runtime:expr, $block_on:expr } $checks:tt { $($other:ident :: $more:ident)* }) => {
        $crate::__conformance_tests! { { $runtime, $block_on } $checks { } }
    };
}

/// Invokes the given macro with two lists: the single-threaded checks, and the checks that need other
/// threads.
#[doc(hidden)]
#[macro_export]
macro_rules! __each_check {
    ([$($then:tt)*] $given:tt) => {
        $($then)*! { $given
            {
                tasks::spawn_runs_detached
                tasks::spawn_from_inside_a_task
                tasks::spawn_many
                tasks::spawn_panic_stays_in_its_task
                tasks::blocking_ends_after_its_work
                tasks::blocking_panic_arrives
                tasks::blocking_dropped_still_runs
                time::sleep_is_never_early
                time::sleep_of_zero_ends
                time::sleep_shorter_ends_first
                time::sleep_without_end_waits
                time::sleep_dropped_is_cancelled
                time::sleep_many
                time::now_is_monotonic
                time::wall_is_sane
                random::random_differs
                connecting::listen_gives_its_address
                connecting::listen_in_use_is_refused
                connecting::listen_dropped_frees_the_port
                connecting::connect_refused_is_told
                connecting::accept_dropped_loses_none
                connecting::connections_many
                connecting::resolve_gives_addresses
                connecting::resolve_nonsense_fails
                streams::stream_both_ways_at_once
                streams::stream_half_closes
                streams::stream_dropped_is_eof
                streams::stream_reset_is_told
                streams::stream_vectored_keeps_order
                streams::stream_pushes_back
                disk::disk_stores_bytes_at_offsets
                disk::disk_refuses_invalid_names
                disk::disk_resolves_names_as_paths
                disk::disk_refuses_writes_to_read_only_files
                disk::disk_renames_and_removes_open_files
                disk::disk_locks_exclusively
            }
            {
                tasks::spawn_from_a_plain_thread
                tasks::busy_task_lets_the_main_future_run
                tasks::blocking_runs_off_the_executor
                tasks::blocking_from_a_plain_thread
                time::sleep_from_a_plain_thread
                time::sleep_crosses_threads
                time::now_is_one_for_all_threads
                streams::stream_lets_others_run
                streams::stream_from_a_plain_thread
            }
        }
    };
}

macro_rules! __checks {
    ({} { $($module:ident :: $name:ident)* } { $($other:ident :: $more:ident)* }) => {
        /// All checks, in the order in which [`check_all`] runs them.
        pub const CHECKS: &[Check] = &[
            $(Check { name: stringify!($name), threads: false, run: |runtime| Box::pin($module::$name(runtime)) },)*
            $(Check { name: stringify!($more), threads: true, run: |runtime| Box::pin($other::$more(runtime)) },)*
        ];
    };
}

__each_check! { [__checks] {} }
