//! The methods of [`Cluster`] that list the members and publish this node's info and address.

use crate::api::cluster::Cluster;
use crate::members::info::{InfoError, encode_info};
use crate::members::member::Member;
use crate::members::views::{Membership, View};
use crate::queues::command::Command;
use serde::Serialize;
use std::net::SocketAddr;
use std::panic::Location;
use std::sync::atomic::Ordering::Relaxed;

/// # Members
impl Cluster {
    /// Returns all live members, including this node and [guests](Member::is_guest). This does no I/O.
    pub fn view(&self) -> View {
        self.core.views.view()
    }

    /// Returns the member with the lowest id that matches the predicate. [Guests](Member::is_guest) are
    /// included. This does no I/O.
    ///
    /// To spread load over all matching members, use [`Cluster::pick_node`] instead.
    pub fn find_node(&self, mut predicate: impl FnMut(&Member) -> bool) -> Option<Member> {
        self.view().iter().find(|member| predicate(member)).cloned()
    }

    /// Picks one of the members that match the predicate, round-robin, to spread requests over them. Returns
    /// `None` if no member matches. This does no I/O.
    ///
    /// Each call site rotates through each set of matching members independently of all other calls.
    ///
    /// Members that are still joining, are stopping, hang or have a full disk, and [guests](Member::is_guest)
    /// are skipped, unless no other member matches.
    ///
    /// ```
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Quiet).await?;
    /// let other = devts::Process::new(node.address()).join(Quiet).must_join().await?;
    /// let pick = || other.pick_node(|member| member.kind == "quiet").map(|member| member.id);
    /// assert_ne!(pick(), pick());
    /// # other.stop().await?; Ok(node.stop().await?) }) }
    /// ```
    #[track_caller]
    pub fn pick_node(&self, mut predicate: impl FnMut(&Member) -> bool) -> Option<Member> {
        let core = &self.core;
        let view = self.view();
        let now = self.now();
        let is_available = |member: &&Member| match member.id == core.node {
            // This node's own entry in the view lags behind its `join` and `stop`.
            true => {
                let is_running = core.joining.has_joined.load(Relaxed) && !core.is_stopping();
                is_running && !member.is_guest() && !core.is_unwell()
            }
            false => core.picks.is_available(member, now),
        };
        let (available, unavailable): (Vec<&Member>, Vec<&Member>) =
            view.iter().filter(|member| predicate(member)).partition(is_available);
        let candidates = if available.is_empty() { unavailable } else { available };
        core.picks.next(core.node, Location::caller(), &candidates).cloned()
    }

    /// Returns a stream that yields the current view, followed by every membership change.
    /// [Guests](Member::is_guest) are included.
    ///
    /// A new [status](Member::status) is not reported.
    ///
    /// ```
    /// # use devts::membership::MembershipEvent;
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Quiet).await?;
    /// let mut membership = node.membership();
    /// let first = membership.next().await;
    /// assert!(matches!(first, Some(MembershipEvent::Snapshot(view)) if view.len() == 1));
    /// let other = devts::Process::new(node.address()).join(Quiet).must_join().await?;
    /// assert!(matches!(membership.next().await, Some(MembershipEvent::Changed { .. })));
    /// # other.stop().await?; Ok(node.stop().await?) }) }
    /// ```
    pub fn membership(&self) -> Membership {
        self.core.views.watch()
    }

    /// Publishes metadata about this node, which all members can read with [`Member::info`].
    ///
    /// ```
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Quiet).await?;
    /// node.set_info(&"blue")?;
    /// let other = devts::Process::new(node.address()).join(Quiet).must_join().await?;
    /// let view = other.view();
    /// let member = view.member(node.id()).expect("the first node");
    /// assert_eq!(member.info::<String>()?, "blue");
    /// # other.stop().await?; Ok(node.stop().await?) }) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the encoded value exceeds 4 KiB, if it cannot be serialized, or if the node is stopping.
    pub fn set_info(&self, info: &impl Serialize) -> Result<(), InfoError> {
        if self.core.is_stopping() {
            return Err(InfoError::Stopped);
        }
        self.core.command(Command::SetInfo(encode_info(info)?));
        Ok(())
    }

    /// Changes the address that this node advertises to other members.
    ///
    /// Call this when the host gets a new address, or when its port is forwarded from elsewhere. The
    /// listening socket does not change; if it is bound to `0.0.0.0`, it also accepts connections on
    /// addresses that the host gets later. Existing links stay in use for as long as they work.
    ///
    /// The seed addresses of other nodes are not updated, so use host names as seeds if addresses can change.
    /// After this call, the node no longer resolves a host name that was passed to
    /// [`Builder::advertise`](crate::Builder::advertise).
    ///
    /// ```
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Quiet).await?;
    /// node.set_address(([127, 0, 0, 2], node.address().port()).into())?;
    /// assert_eq!(node.address().ip().to_string(), "127.0.0.2");
    /// # Ok(node.stop().await?) }) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the address is not connectable (such as `0.0.0.0`, `::` or port 0), or if the node is
    /// stopping.
    pub fn set_address(&self, address: SocketAddr) -> Result<(), InfoError> {
        if !crate::text::address::can_be_dialled(address) {
            return Err(InfoError::Address(address));
        }
        if self.core.is_stopping() {
            return Err(InfoError::Stopped);
        }
        self.core.set_address(address);
        Ok(())
    }
}
