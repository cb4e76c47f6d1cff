//! `Timers`: the typed view of the pending timers, through which a command sets and cancels them.

use crate::machine::format::{decode, encode_checked};
use crate::machine::timers::{Timer, TimerError};
use crate::machine::{At, Machine};
use std::any::{TypeId, type_name};
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

/// The timers of a state machine, which apply commands at a later [time](At::time). See [`At::timers`].
///
/// Timers are part of the replicated state. Each fires exactly once, also across failovers and restarts: the
/// store then passes its command to [`Machine::apply`] on every node, and discards the reply. That command
/// has its own [`At::index`], and its [`At::time`] is never before the due time. Timers fire in the order of
/// their due times, and then of their keys.
///
/// A timer fires late while the store has no quorum, and other commands can come between the due time and the
/// timer. A command that must not succeed after a deadline should therefore check [`At::time`] itself.
///
/// **Timers do not suit sessions or leases that clients renew.** No client can renew one during an outage, so
/// all their timers fire at its end. The recipe "Expiry that survives an outage" in `docs/recipes.md` keeps
/// such deadlines.
///
/// Timers fire in batches of up to 256 timers or 256 KiB of commands, at most every 50 ms. They also fire
/// while the state is full, and are held back with a warning once it exceeds [`Machine::MAX_BYTES`] by half.
///
/// If most wall clocks jump forward, [`At::time`] follows them, and timers fire early by that much. After the
/// clocks are corrected, delays keep working in steps of a second, but a time that a caller has computed from
/// its own clock is reached early. Compute such times from
/// [`StoreHandle::time`](crate::StoreHandle::time).
///
/// During a rolling upgrade, timers are held back with a warning while a running node cannot apply a due one,
/// or while a node is down that may not know its command. A binary refuses a stored state whose timers it
/// cannot apply.
///
/// # Examples
///
/// ```
/// use devts_store::{At, Machine, TimerError};
/// use serde::{Deserialize, Serialize};
/// use std::collections::BTreeSet;
/// use std::time::Duration;
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Seats(BTreeSet<String>);
///
/// #[derive(Debug, PartialEq, Serialize, Deserialize)]
/// enum Order {
///     Reserve(String),
///     Release(String),
/// }
///
/// impl Machine for Seats {
///     const NAME: &'static str = "seats";
///     type Command = Order;
///     type Reply = Result<bool, TimerError>;
///
///     fn apply(&mut self, order: Order, at: &mut At) -> Self::Reply {
///         let mut timers = at.timers::<Self>();
///         match order {
///             Order::Reserve(seat) if self.0.contains(&seat) => Ok(false),
///             Order::Reserve(seat) => {
///                 timers.set_after(&seat, Duration::from_secs(600), &Order::Release(seat.clone()))?;
///                 Ok(self.0.insert(seat))
///             }
///             Order::Release(seat) => {
///                 timers.cancel(&seat);
///                 Ok(self.0.remove(&seat))
///             }
///         }
///     }
/// }
///
/// // A unit test needs no store.
/// let mut at = At::new(1, Duration::from_secs(60));
/// assert_eq!(Seats::default().apply(Order::Reserve("4a".into()), &mut at), Ok(true));
/// assert_eq!(at.timers::<Seats>().get("4a"), Some((Duration::from_secs(660), Order::Release("4a".into()))));
/// ```
pub struct Timers<'a, M: Machine> {
    at: &'a mut At,
    machine: PhantomData<fn() -> M>,
}

impl At {
    /// Returns the state machine's [`Timers`]. Call it as `at.timers::<Self>()`.
    ///
    /// # Panics
    ///
    /// Panics if `M` has another type of command than the store's state machine, which could not apply it.
    pub fn timers<M: Machine>(&mut self) -> Timers<'_, M> {
        const { assert!(M::DISK_MACHINE_LOG_BYTES.is_none(), "a `DiskMachine` has no timers") };
        let command_type = TypeId::of::<M::Command>();
        assert!(
            *self.command_type.get_or_insert(command_type) == command_type,
            "cannot use the timers of `{}`: the store runs a state machine with another type of command",
            type_name::<M>()
        );
        Timers { at: self, machine: PhantomData }
    }
}

impl<M: Machine> Timers<'_, M> {
    /// Applies `command` once [`At::time`] has reached `time`, a duration since the Unix epoch. A time in the
    /// past counts as now. This replaces a pending timer with the same key.
    ///
    /// # Errors
    ///
    /// Fails on all nodes alike, and changes nothing, if a [limit](TimerError) is exceeded or the command
    /// cannot be encoded. A timer is removed before its command is applied, so that command has the capacity
    /// to set it again.
    pub fn set_at(&mut self, key: &str, time: Duration, command: &M::Command) -> Result<(), TimerError> {
        // A timer that keeps setting itself to a time in the past must not stay ahead of all others.
        let due = time.max(self.at.time());
        encode_checked(command)
            .map_err(|message| TimerError::Invalid { message })
            .and_then(|command| self.at.timers.set(key, Timer { due, command }))
            .inspect_err(|error| self.at.refusals.record(error))
    }

    /// Applies `command` once `delay` has passed after the [`At::time`] of the current command. This replaces
    /// a pending timer with the same key.
    ///
    /// # Errors
    ///
    /// The same as [`Timers::set_at`].
    pub fn set_after(&mut self, key: &str, delay: Duration, command: &M::Command) -> Result<(), TimerError> {
        self.set_at(key, self.at.time().saturating_add(delay), command)
    }

    /// Cancels a timer, and returns whether it was pending. It does not fire, even if it is already due.
    pub fn cancel(&mut self, key: &str) -> bool {
        self.at.timers.remove(key).is_some()
    }

    /// Returns the due time and the command of a pending timer.
    pub fn get(&self, key: &str) -> Option<(Duration, M::Command)> {
        let Timer { due, command } = self.at.timers.get(key)?;
        Some((*due, decode(command).expect("a command is checked when its timer is set or loaded")))
    }
}

impl<M: Machine> fmt::Debug for Timers<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Timers").field("pending", &self.at.timers.len()).finish_non_exhaustive()
    }
}
