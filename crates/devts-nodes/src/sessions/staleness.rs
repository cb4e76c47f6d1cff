//! Refuses to use sessions on an instance for which the logouts of the others no longer wait.
//!
//! The refusal is an error, and not a missing session, so that the client keeps its cookie.

use super::store::SessionStore;
use devts::__private::health::{has_stepped_aside, is_cut_off};
use devts::toolkit::warn_throttled;
use tower_sessions_core::session_store::{Error, Result};

const STEPPED_ASIDE: &str = "cannot use the session: this instance has stepped aside because it hung, and may be \
    missing logouts. Retry the request on another instance";
const CUT_OFF: &str = "cannot use the session: this instance is cut off from most other instances, and may be \
    missing their logouts. Retry the request on another instance. If the others are down and will not return \
    soon, restart this one with `DEVTS_START_ALONE=true`";
const LOGOUT_IS_LOCAL: &str = "cannot complete the logout: this instance is cut off from most other instances, \
    which accept the session until it reconnects. Retry the request on another instance";

impl SessionStore {
    /// Call it before reading the map, because the node could otherwise catch up between the two.
    pub(super) fn check_is_current(&self) -> Result<()> {
        if has_stepped_aside(self.kv.node()) {
            return Err(Error::Backend(STEPPED_ASIDE.into()));
        }
        self.refuse_if_cut_off(CUT_OFF)
    }

    /// Call it after the logout is written, so that it takes effect eventually even if it is not retried.
    pub(super) fn check_logout_is_replicated(&self) -> Result<()> {
        self.refuse_if_cut_off(LOGOUT_IS_LOCAL)
    }

    fn refuse_if_cut_off(&self, text: &str) -> Result<()> {
        let node = self.kv.node();
        if !is_cut_off(node) {
            return Ok(());
        }
        let counted = "operations on sessions that this node refused, because it was cut off";
        node.increment_counter("devts_sessions_cut_off_total", counted, 1);
        warn_throttled(node, "devts::sessions", "outnumbered", text);
        Err(Error::Backend(text.into()))
    }
}
