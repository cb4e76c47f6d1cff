//! Fetches the list of known nodes, and resolves the node names that users type.

use crate::access::Guest;
use crate::failure::Failure;
use crate::instances::is_replaced;
use crate::output::{format_duration, note};
use devts::NodeId;
use devts::errors::RequestError::{self, NotMember, PeerDown, Timeout, Unreachable};
use devts::membership::GUEST;
use devts::remote::{KnownNode, Name, Names, NodeState};
use devts::settings::ToSeeds;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

/// The maximum number of members to query for the node list.
const MAX_QUERIED: usize = 8;

/// The maximum number of nodes to list in an error message.
const MAX_LISTED: usize = 20;

/// The minimum length of an id prefix that consists only of decimal digits. Shorter input is read as a node
/// number.
const MIN_PREFIX_LEN: usize = 4;

/// All nodes known to one member, including nodes that are down or have left.
pub(crate) struct Nodes {
    pub(crate) list: Vec<KnownNode>,
    names: Names,
    /// The member that provided the list.
    source: NodeId,
    /// The IP address by which the cluster knows this machine.
    local_ip: IpAddr,
}

impl Nodes {
    /// Fetches the list from the first member that responds, starting with the member at ADDR. Falls back to
    /// the guest's own view, which contains only live members.
    pub(crate) async fn of(guest: &Guest) -> Result<Nodes, Failure> {
        let mut last = None;
        for member in guest.members().into_iter().take(MAX_QUERIED) {
            match guest.nodes_of(member).await {
                Ok(known) => return Ok(Nodes::new(guest, member, known)),
                Err(error) => last = Some(error),
            }
        }
        let why = last.map_or("no member is connected".into(), |error| guest.reason(&error));
        note(format!("cannot fetch the nodes that are down, so only live members are shown: {why}"));
        Ok(Nodes::new(guest, guest.id(), guest.view().iter().map(KnownNode::from).collect()))
    }

    fn new(guest: &Guest, source: NodeId, mut list: Vec<KnownNode>) -> Nodes {
        list.retain(|node| node.id != guest.id() && (node.kind != GUEST || node.state == NodeState::Member));
        list.sort_by_key(|node| node.id);
        let names = Names::among(list.iter().map(|node| node.id));
        Nodes { list, names, source, local_ip: guest.local_ip }
    }

    /// Returns the short name of a node, as it appears in logs.
    pub(crate) fn name(&self, node: NodeId) -> String {
        self.names.of(node).to_string()
    }

    /// Describes the state of a node for display.
    pub(crate) fn state(&self, node: &KnownNode) -> String {
        let gone = |what: &str| match node.gone_for {
            Some(time) => format!("{what} for {}", format_duration(time)),
            None => format!("{what} since before {} joined", self.name(self.source)),
        };
        match node.state {
            NodeState::Member if node.ready || node.kind == GUEST => "member".into(),
            NodeState::Member => "member, starting or stepped aside".into(),
            NodeState::Suspected => "suspected".into(),
            NodeState::Down => gone("down"),
            NodeState::Left => gone("gone"),
            _ => "unknown".into(),
        }
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<&KnownNode> {
        self.list.iter().find(|known| known.id == node)
    }

    pub(crate) fn is_member(node: &KnownNode) -> bool {
        matches!(node.state, NodeState::Member | NodeState::Suspected)
    }

    /// Finds a node by number (`n4` or `4`) or id prefix, or the nodes of an instance by address, host name
    /// or port.
    ///
    /// If several processes have used the same address, this selects the current members, or else the most
    /// recent node of each kind.
    pub(crate) fn find(&self, text: &str) -> Result<Vec<&KnownNode>, Failure> {
        let found = self.matching(text)?;
        let is_selected = |node: &&KnownNode| !is_replaced(node, &found) || is_id(node.id, &normalize(text));
        let (selected, earlier): (Vec<_>, Vec<_>) = found.iter().copied().partition(is_selected);
        self.check_unambiguous(text, &selected)?;
        if !earlier.is_empty() {
            note(format!("previous processes at this address: {}", self.list(&earlier)));
        }
        Ok(selected)
    }

    /// Like [`Nodes::find`], but returns only current members, sorted by kind, and fails if there is none.
    ///
    /// A process that restarts on the same port is a new node, so a match by address prefers members. A match
    /// by id is never discarded, even if that node is down.
    pub(crate) fn find_members(&self, guest: &Guest, text: &str) -> Result<Vec<&KnownNode>, Failure> {
        let view = guest.view();
        let mut found = self.matching(text)?;
        let is_member = |node: &&KnownNode| view.member(node.id).is_some();
        if found.iter().any(is_member) {
            found.retain(|node| is_member(node) || is_id(node.id, &normalize(text)));
        }
        self.check_unambiguous(text, &found)?;
        found.sort_by_key(|node| &node.kind);
        match found[..] {
            [first, ..] if is_member(&first) => Ok(found),
            [node] => Err(guest.down(node.id)),
            _ => {
                Err(Failure::not_found(format!("{} is down; run `devts why` for details", found[0].address)))
            }
        }
    }

    /// Returns all nodes that match `text`. Ids and ports take precedence over addresses and host names.
    fn matching(&self, text: &str) -> Result<Vec<&KnownNode>, Failure> {
        let text = normalize(text);
        let is_match = |node: &&KnownNode| is_id(node.id, &text) || text == node.address.port().to_string();
        let matching: Vec<&KnownNode> = self.list.iter().filter(is_match).collect();
        if matching.is_empty() { self.at(&text) } else { Ok(matching) }
    }

    fn list(&self, nodes: &[&KnownNode]) -> String {
        let describe =
            |node: &&KnownNode| format!("{} at {} ({})", self.name(node.id), node.address, self.state(node));
        nodes.iter().take(MAX_LISTED).map(describe).collect::<Vec<_>>().join(", ")
    }

    /// Checks that `text` has matched either one node by its id, or the nodes at one address.
    fn check_unambiguous(&self, text: &str, found: &[&KnownNode]) -> Result<(), Failure> {
        let Some(first) = found.first() else {
            let all: Vec<&KnownNode> = self.list.iter().collect();
            return Err(Failure::not_found(format!(
                "no node matches {text:?}. Known nodes: {}",
                self.list(&all)
            )));
        };
        let is_matched_by_address =
            |node: &&KnownNode| node.address == first.address && !is_id(node.id, &normalize(text));
        if found.len() == 1 || found.iter().all(is_matched_by_address) {
            return Ok(());
        }
        Err(Failure::not_found(format!("{text:?} matches several nodes: {}", self.list(found))))
    }

    /// Returns the nodes at `host:port`, or all nodes on a host if there is no port.
    ///
    /// A machine's own name often resolves to a loopback address. If no node matches such an address, this
    /// retries with the address by which the cluster knows this machine.
    fn at(&self, text: &str) -> Result<Vec<&KnownNode>, Failure> {
        let mut addresses = addresses(text)?;
        let found = self.among(&addresses);
        if !found.is_empty() {
            return Ok(found);
        }
        let local = addresses.iter_mut().filter(|address| address.ip().is_loopback());
        local.for_each(|address| address.set_ip(self.local_ip));
        Ok(self.among(&addresses))
    }

    fn among(&self, addresses: &[SocketAddr]) -> Vec<&KnownNode> {
        let is_same = |address: &SocketAddr, node: &KnownNode| {
            *address == node.address || (address.port() == 0 && address.ip() == node.address.ip())
        };
        let is_at_address = |node: &&KnownNode| addresses.iter().any(|address| is_same(address, node));
        self.list.iter().filter(is_at_address).collect()
    }
}

/// Resolves `host:port`, or a bare host name with port 0. A bare name that does not resolve yields no
/// addresses instead of an error.
fn addresses(text: &str) -> Result<Vec<SocketAddr>, Failure> {
    if !text.contains(':') || text.parse::<IpAddr>().is_ok() {
        return Ok((text, 0).to_socket_addrs().into_iter().flatten().collect());
    }
    let mut addresses = Vec::new();
    for name in text.to_seeds() {
        let found = name.to_socket_addrs();
        let found = found.map_err(|error| Failure::not_found(format!("cannot resolve {name}: {error}")))?;
        addresses.extend(found);
    }
    Ok(addresses)
}

fn normalize(text: &str) -> String {
    text.trim().to_ascii_lowercase()
}

/// Returns whether `text` names `id`: as a number (`n4` or `4`), as a hex prefix, or as the full hex id that
/// JSON output, metrics and the live page show.
fn is_id(id: NodeId, text: &str) -> bool {
    let digits = id.to_string();
    let number = id.get().to_string();
    if text.len() == digits.len() {
        return text == digits; // a full hex id must not also match another node as a decimal number
    }
    let is_prefix = text.len() >= MIN_PREFIX_LEN || (!text.is_empty() && text.parse::<u64>().is_err());
    text.strip_prefix('n').unwrap_or(text) == number || (is_prefix && digits.starts_with(text))
}

impl Guest {
    /// Resolves the name of a node or instance to at least one member. Defaults to the members at ADDR.
    pub(crate) async fn resolve(&self, name: Option<&str>) -> Result<Vec<KnownNode>, Failure> {
        match name {
            Some(name) => Ok(Nodes::of(self).await?.find_members(self, name)?.into_iter().cloned().collect()),
            None => Ok(self.hosts.clone()),
        }
    }

    /// Returns the error for a node that is not a member.
    pub(crate) fn down(&self, node: NodeId) -> Failure {
        Failure::not_found(format!("{} is down; run `devts why` for details", self.name(node)))
    }

    /// Converts the error of a diagnostic query into a failure.
    pub(crate) fn query_failure(&self, error: RequestError) -> Failure {
        match error {
            NotMember { to } => self.down(to),
            Timeout { .. } | Unreachable { .. } | PeerDown { .. } => {
                Failure::other(format!("{}; run `devts why` against another member", self.reason(&error)))
            }
            error => error.into(),
        }
    }

    /// Returns a short description of why a diagnostic query failed. The `Display` text of `RequestError` is
    /// unsuitable because it refers to handlers, which these queries do not run.
    pub(crate) fn reason(&self, error: &RequestError) -> String {
        match error {
            NotMember { to } => format!("{} is down", self.name(*to)),
            Timeout { to, .. } | Unreachable { to, .. } | PeerDown { to } => {
                format!("{} does not answer", self.name(*to))
            }
            error => error.to_string(),
        }
    }

    /// Returns the short name of a node among the current members.
    pub(crate) fn name(&self, node: NodeId) -> Name {
        Names::among(self.view().iter().map(|member| member.id).chain([node])).of(node)
    }

    /// Returns all members except guests, starting with the members at ADDR.
    pub(crate) fn members(&self) -> Vec<NodeId> {
        let view = self.view();
        let members = view.iter().filter(|member| !member.is_guest());
        let mut ids: Vec<NodeId> = members.map(|member| member.id).collect();
        ids.sort_by_key(|id| !self.hosts.iter().any(|host| host.id == *id));
        ids
    }
}
