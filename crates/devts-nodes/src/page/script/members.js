// The members of the cluster, and the list of their changes.

const PALETTE = ["#0f766e", "#4f46e5", "#c2410c", "#7e22ce", "#0369a1", "#be185d", "#4d7c0f"];
const GUEST = "devts.guest";
const KEPT = 60_000; // how long a node that has left stays visible, in ms

let me = "", chosen = "";
const members = new Map(); // id -> member with `state` and `since`
const peers = new Map();
let gone = {}; // state -> failed or replaced members, as reported by the node
const before = new Map(); // id -> boot number of the members before the serving process changed

/** Abbreviates an id: `n4` for a small, manually chosen id, otherwise the shortest unique prefix. */
function short(id) {
  const number = BigInt("0x" + id);
  if (number < 65536n) return "n" + number;
  let digits = 4;
  const others = [...members.keys()].filter((other) => other !== id);
  while (digits < 16 && others.some((other) => other.startsWith(id.slice(0, digits)))) digits++;
  return id.slice(0, digits);
}

/** Returns the node kinds in the cluster, excluding guests. */
function kinds() {
  return [...new Set([...members.values()].map((member) => member.kind))].filter((kind) => kind !== GUEST).sort();
}

function colour(kind) {
  return kind === GUEST ? "var(--soft)" : PALETTE[kinds().indexOf(kind) % PALETTE.length];
}

/** Returns the short id, prefixed with the kind if there are several kinds. */
function nameOf(member) {
  return member.kind === GUEST ? `guest ${short(member.id)}` : kinds().length > 1 ? `${member.kind} ${short(member.id)}` : short(member.id);
}

/** Returns a function that shortens an address to the part in which these members differ: port, host or both. */
function whereabouts(shown) {
  const parts = ({ address }) => [address.slice(0, address.lastIndexOf(":")), address.slice(address.lastIndexOf(":"))];
  const [hosts, ports] = [0, 1].map((part) => new Set(shown.map((member) => parts(member)[part])).size);
  return (member) => (hosts === 1 ? parts(member)[1] : ports === 1 ? parts(member)[0] : member.address);
}

/** A guest gets no state, so it is never reported as ready. */
function isReady(member) {
  return member.ready || member.kind === GUEST;
}

function stateOf(member) {
  return member.state !== "alive" ? member.state : peers.get(member.id)?.suspected ? "suspected" : isReady(member) ? "alive" : "not ready";
}

/**
 * Groups the nodes into instances by address, and leaves out nodes that a newer one of their kind has replaced.
 * Returns `null` if no instance has nodes of several kinds, in which case the page shows plain nodes.
 */
function instancesOf(nodes) {
  const byAddress = new Map();
  for (const node of nodes) byAddress.set(node.address, [...(byAddress.get(node.address) ?? []), node]);
  const isCurrent = (node, _, all) => node.state === "alive" || !all.some((other) => other.kind === node.kind && (other.state === "alive" || other.boot > node.boot));
  const instances = [...byAddress].map(([address, all]) => ({ address, nodes: all.filter(isCurrent).sort((a, b) => a.kind.localeCompare(b.kind)) }));
  const isShared = ({ nodes }) => nodes.some((node) => node.kind !== nodes[0].kind);
  return instances.some(isShared) ? instances.sort((a, b) => a.address.localeCompare(b.address, "en", { numeric: true })) : null;
}

/** Returns the worst state among the nodes of an instance. It has left only when all of them have. */
function worstState({ nodes }) {
  const states = nodes.map(stateOf);
  return ["failed", "suspected", "not ready", "alive"].find((state) => states.includes(state)) ?? states[0];
}

/** Returns the short id, followed by the address if the node shares it with nodes of other kinds. */
function located(id) {
  const member = members.get(id);
  const isShared = member && [...members.values()].some((other) => other.address === member.address && other.kind !== member.kind);
  return isShared ? `${short(id)} at ${member.address}` : short(id);
}

/** Handles the full member list, sent initially and whenever a different process responds, as behind a load balancer. */
function onMembers(data) {
  const alive = [...members.values()].filter((member) => member.state === "alive");
  const isThere = data.members.some((member) => member.id === me && member.boot === members.get(me)?.boot);
  if (me && !isThere) {
    alive.forEach((member) => before.set(member.id, member.boot));
    close();
    log("the node that served this page has stopped, and another process now responds");
  }
  last = undefined; // counters are per process, so restart the rates
  me = data.me;
  alive.forEach((member) => members.delete(member.id));
  data.members.forEach((member) => members.set(member.id, { ...member, state: "alive" }));
  $("#changes").hidden = false;
  draw();
}

function onChange({ what, member, text }) {
  if (!member) return log(text);
  const isGone = what === "failed" || what === "left", old = members.get(member.id);
  if (member.kind === GUEST) {
    if (isGone) members.delete(member.id);
    else members.set(member.id, { ...member, state: "alive" });
    return draw();
  }
  if (!(old && old.boot > member.boot)) members.set(member.id, { ...member, state: isGone ? what : "alive", since: Date.now() });
  const neverLeft = what === "joined" && before.get(member.id) === member.boot;
  before.delete(member.id);
  if (what !== "updated" && !neverLeft) logChange(what, member);
  draw();
  if (member.id === chosen) describe();
}

const MERGE_WINDOW = 3000; // how long the other nodes of an instance can join an entry of the change list, in ms
const lastChanges = new Map(); // address -> its latest entry in the change list

/** Lists a change. If it happens to several nodes of an instance, they share one entry. */
function logChange(what, member) {
  for (const [address, { time }] of lastChanges) if (Date.now() - time > MERGE_WINDOW) lastChanges.delete(address);
  const entry = lastChanges.get(member.address);
  if (entry?.what === what && !entry.kinds.includes(member.kind)) {
    entry.kinds = [...entry.kinds, member.kind].sort();
    entry.text.data = `instance ${member.address} (${entry.kinds.join(", ")}) ${what}`;
    return;
  }
  const text = document.createTextNode(`${nameOf(member)} at ${member.address} ${what}`);
  lastChanges.set(member.address, { what, kinds: [member.kind], text, time: Date.now() });
  log(text);
}

function log(text) {
  const list = $("#changes ol");
  if (!list.querySelector("time")) list.replaceChildren();
  list.prepend(make("li", { class: "new" }, make("time", {}, new Date().toLocaleTimeString()), text));
  while (list.children.length > 100) list.lastChild.remove();
}

/** Adds the failed and replaced nodes that the server reports, and removes departed nodes after a delay. */
function settle() {
  const listed = new Set();
  for (const [state, nodes] of Object.entries(gone)) {
    for (const node of nodes) {
      const known = members.get(node.id) ?? { since: 0 };
      if (known.state !== "alive") members.set(node.id, { ...known, ...node, state });
      listed.add(node.id);
    }
  }
  for (const [id, { state, since }] of members) {
    const kept = state === "left" ? KEPT : 3000; // the list can be older than the change
    if (state !== "alive" && !listed.has(id) && Date.now() - since > kept) members.delete(id);
  }
  if (!members.has(chosen)) close();
}
