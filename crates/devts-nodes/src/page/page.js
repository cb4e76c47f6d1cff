"use strict";
const base = location.pathname.replace(/\/$/, "");
const $ = (selector) => document.querySelector(selector);
const PALETTE = ["#0f766e", "#4f46e5", "#c2410c", "#7e22ce", "#0369a1", "#be185d", "#4d7c0f"];
const GUEST = "devts.guest";
const KEPT = 60_000; // how long a node that has left stays visible, in ms

/** Creates an element. Strings are inserted as text, never as markup. */
function make(name, attributes = {}, ...children) {
  const svg = ["svg", "g", "circle", "text", "title", "tspan", "path", "polyline"].includes(name);
  const element = svg ? document.createElementNS("http://www.w3.org/2000/svg", name) : document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (key.startsWith("on")) element.addEventListener(key.slice(2), value);
    else if (value !== false && value !== undefined) element.setAttribute(key, value);
  }
  element.append(...children);
  return element;
}

/** Names each cell of a row after its column. A narrow screen shows these names in place of the table's head. */
function labelled(heads, row) {
  heads.forEach((head, at) => head && (row.children[at].dataset.label = head));
  return row;
}

function age(seconds) {
  return seconds < 120 ? `${seconds} s` : seconds < 7200 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3600)} h`;
}

/** Calls a route of the page. The timeout is longer than that of a call to a store. */
async function fetchJson(method, path) {
  const options = { method, headers: SAME_SITE, signal: AbortSignal.timeout(12_000) };
  const response = await fetch(base + path, options).catch(() => null);
  if (!response) throw new Error("this node does not respond");
  if (!response.ok) throw new Error((await response.text()).trim() || `HTTP status ${response.status}`);
  return response.json();
}

/** Refreshes a section for as long as the page is visible. */
async function everySecond(refresh) {
  for (;;) {
    if (!document.hidden) await refresh();
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
}

function status(text, bad = false) {
  $("#status").textContent = text;
  $("#status").className = bad ? "bad" : "";
}

// ---- members ------------------------------------------------------------------------------------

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

// ---- the picture --------------------------------------------------------------------------------

/** Places nodes or instances on an ellipse in a picture of this size, in pixels. The labels are outside it and the links inside. */
function place(ids, width, height, margin = 0) {
  const across = width / 2 - 70 - margin, down = height / 2 - 60 - margin, step = (2 * Math.PI) / ids.length;
  const places = new Map(ids.map((id, at) => {
    const angle = at * step - Math.PI / (ids.length === 2 ? 1 : 2);
    const inner = ids.length === 1 ? 0 : ids.length > 40 && at % 2 ? 0.78 : 1; // large clusters are drawn in two rings
    const [x, y] = [Math.cos(angle), Math.sin(angle)];
    return [id, { x: width / 2 + across * inner * x, y: height / 2 + down * inner * y, outwards: [x, y] }];
  }));
  const room = step * Math.min(across, down);
  return { places, room, radius: Math.max(4, Math.min(18, room * 0.27)), isLabelled: room > 14 && step * across > 27, hasAddresses: room > 85 };
}

/** Creates a node's label on the outer side of the ellipse. A label with an address goes above or below the node. */
function label(id, address, radius, [right, below]) {
  const anchor = address || Math.abs(right) < 0.3 ? "middle" : right > 0 ? "start" : "end";
  const x = address ? 0 : right * (radius + 13), y = address ? (below < 0 ? -radius - 30 : radius + 18) : below * (radius + 18);
  const end = address.length > 15 ? "…" + address.slice(-14) : address;
  return make("text", { x, y, "text-anchor": anchor }, id, make("tspan", { x, dy: 14 }, end));
}

/** Creates the button for a node. */
function drawNode(member, { x, y }, radius, ...labels) {
  const id = member.id, state = stateOf(member);
  const title = `${nameOf(member)} at ${member.address}${id === me ? ", this node" : ""}${state === "alive" ? "" : ", " + state}`;
  return make("g", {
    class: `node ${state} ${id === me ? "me" : ""} ${id === chosen ? "chosen" : ""}`, role: "button", tabindex: 0, "data-id": id,
    "aria-label": title, "aria-expanded": String(id === chosen), transform: `translate(${x} ${y})`,
    onclick: () => choose(id),
    onkeydown: (event) => ["Enter", " "].includes(event.key) && (event.preventDefault(), choose(id)),
  },
  make("title", {}, title),
  make("circle", { class: "mark", r: radius + 8 }),
  make("circle", { class: "ring", r: radius + 3 }),
  make("circle", { class: "body", r: radius, fill: colour(member.kind) }),
  ...labels);
}

/** Lays out one circle per node. Returns the shapes, and the position of each node. */
function drawNodes(shown, width, height) {
  const { places, radius, isLabelled, hasAddresses } = place(shown.map((member) => member.id).sort(), width, height);
  const placeOf = whereabouts(shown);
  const shapes = [...places].map(([id, position]) => {
    const member = members.get(id);
    const labels = isLabelled || id === chosen ? [label(short(id), hasAddresses ? placeOf(member) : "", radius, position.outwards)] : [];
    return drawNode(member, position, radius, ...labels);
  });
  return { shapes, places };
}

/** Lays out one circle per instance, with its nodes inside. All nodes of an instance get the position of that circle. */
function drawInstances(instances, width, height) {
  const { places, room } = place(instances, width, height, 24);
  const radius = Math.max(10, Math.min(44, room * 0.42)), placeOf = whereabouts(instances);
  const shapes = [...places].map(([instance, { x, y, outwards }]) => {
    const { address, nodes } = instance, state = worstState(instance);
    // The largest circles that fit side by side along the inside of the instance's circle.
    const sine = Math.sin(Math.PI / Math.max(2, nodes.length)), slot = ((radius - 2) * sine) / (1 + sine);
    const orbit = nodes.length === 1 ? 0 : radius - 2 - slot;
    const inside = nodes.map((node, at) => {
      const angle = (2 * Math.PI * at) / nodes.length - Math.PI / 2;
      return drawNode(node, { x: orbit * Math.cos(angle), y: orbit * Math.sin(angle) }, Math.max(3, Math.min(14, slot - 5)));
    });
    const note = state === "alive" ? "" : state;
    const isAbove = outwards[1] < 0, top = isAbove ? -radius - (note ? 26 : 12) : radius + 14;
    const name = room > 130 && address.length <= 21 ? address : placeOf(instance).slice(-15);
    const text = room > 85 ? make("text", { y: top, "text-anchor": "middle" }, name, make("tspan", { x: 0, dy: 14 }, note)) : label(name.slice(-8), "", radius, outwards);
    return make("g", { class: `instance ${state}`, role: "group", "aria-label": `instance ${address}${note && ", " + note}`, transform: `translate(${x} ${y})` },
      make("circle", { r: radius }), ...inside, ...(room > 27 ? [text] : []));
  });
  return { shapes, places: new Map([...places].flatMap(([{ nodes }, position]) => nodes.map((node) => [node.id, position]))) };
}

/** Creates the links of this node. Links that take the same way to one instance are drawn once. */
function drawLinks(places, width, height) {
  const bend = (from, to) => `Q${(from.x + to.x + width) / 4} ${(from.y + to.y + height) / 4} ${to.x} ${to.y}`; // curve around other nodes
  const links = new Map();
  for (const [id, peer] of peers) {
    if (!peer.via || !places.has(id) || !places.has(me) || members.get(id).state !== "alive") continue;
    const way = [me, ...peer.via, id].map((node) => places.get(node)).filter((position, at, all) => position && position !== all[at - 1]);
    const path = way.map((to, at) => (at ? bend(way[at - 1], to) : `M${to.x} ${to.y}`)).join(" ");
    const style = peer.via.length ? "link relayed" : "link";
    if (way.length > 1) links.set(style + path, make("path", { class: style, d: path }));
  }
  return [...links.values()];
}

function draw() {
  if (!me) return;
  settle();
  const shown = [...members.values()].filter((member) => member.kind !== GUEST || member.id === me);
  const instances = instancesOf(shown);
  const width = $("#picture").clientWidth, height = Math.round(Math.max(instances ? 360 : 300, Math.min(0.48 * width, 0.6 * innerHeight)));
  const { shapes, places } = instances ? drawInstances(instances, width, height) : drawNodes(shown, width, height);
  const picture = make("svg", { viewBox: `0 0 ${width} ${height}`, "aria-label": "members and the links of this node" }, ...drawLinks(places, width, height), ...shapes);
  if (!$("#picture").firstElementChild.isEqualNode(picture)) {
    const focused = document.activeElement?.dataset?.id;
    $("#picture").replaceChildren(picture);
    if (focused) [...picture.querySelectorAll(".node")].find((node) => node.dataset.id === focused)?.focus();
  }
  $("#legend").replaceChildren(...legend(shown.filter((member) => places.has(member.id))));
  const alive = shown.filter((member) => member.state === "alive" && member.kind !== GUEST);
  const guests = [...members.values()].filter((member) => member.kind === GUEST && member.id !== me).length;
  const count = (number, noun) => `${number} ${noun}${number === 1 ? "" : "s"}`;
  const running = instances ? `${count(new Set(alive.map((member) => member.address)).size, "instance")} with ${count(alive.length, "node")}` : count(alive.length, "member");
  status(`${running}, ${guests ? count(guests, "guest") + ", " : ""}seen from ${located(me)}`);
}

/** Builds the legend for the colours and lines that appear in the picture. */
function legend(shown) {
  const states = new Set(shown.map(stateOf)), ways = new Set([...peers.values()].map((peer) => peer.via && (peer.via.length ? "relayed" : "direct")));
  const item = (mark, text, style) => make("span", {}, make("i", { class: mark, style }), text);
  return [
    ...kinds().map((kind) => item("dot", `kind ${kind}`, `background: ${colour(kind)}`)),
    item("dot me", "this node"),
    ...["not ready", "suspected", "failed", "replaced", "left"].filter((state) => states.has(state)).map((state) => item(`dot ${state}`, state)),
    ...(ways.has("direct") ? [item("line", "link of this node")] : []),
    ...(ways.has("relayed") ? [item("line relayed", "link relayed by other members")] : []),
  ];
}

// ---- the details of a node ----------------------------------------------------------------------

/** Opens the details of a node, or closes them if they are open. */
function choose(id) {
  const isOpen = id === chosen;
  close();
  if (!isOpen) chosen = id;
  draw();
  if (chosen) describe();
}

function close() {
  chosen = "";
  $("#node").hidden = true;
  $("#node pre").textContent = "";
}

async function describe() {
  const id = chosen, member = members.get(id), peer = peers.get(id), text = $("#node pre");
  $("#node").hidden = false;
  $("#node-title").textContent = nameOf(member);
  const rows = { id, ...(kinds().length > 1 && { kind: member.kind }), address: member.address, state: stateOf(member), "boot number": member.boot };
  if (peer && member.state === "alive") {
    rows.link = !peer.via ? "none" : peer.via.length ? `through ${peer.via.map(short).join(", ")}` : "direct";
    rows.lag = `${peer.lag} events${peer.excluded ? ", excluded as too slow" : ""}`;
  }
  $("#node dl").replaceChildren(...Object.entries(rows).flatMap(([name, value]) => [make("dt", {}, name), make("dd", {}, String(value))]));
  const answer = await fetch(`${base}/page/why/${id}`).catch(() => null);
  const why = await answer?.text(), selection = getSelection();
  const isCopied = selection.type === "Range" && text.contains(selection.anchorNode);
  if (id !== chosen || !why || isCopied) return;
  const isAtEnd = text.scrollHeight - text.scrollTop - text.clientHeight < 5;
  text.textContent = why;
  if (isAtEnd) text.scrollTop = text.scrollHeight; // the latest reason is the last line
}

document.addEventListener("keydown", (event) => event.key === "Escape" && chosen && choose(chosen));

// ---- rates --------------------------------------------------------------------------------------

const series = [
  { name: "events emitted", unit: "/ s", points: [] },
  { name: "events received", unit: "/ s", points: [] },
  { name: "largest lag of a member", unit: "events", points: [] },
];
let last, ticks = 0;

function onTick(tick) {
  if (tick.peers) {
    peers.clear();
    tick.peers.forEach((peer) => peers.set(peer.id, peer));
    gone = { failed: tick.failed, replaced: tick.replaced };
  }
  const now = performance.now();
  if (last) {
    const seconds = (now - last.now) / 1000;
    const lag = Math.max(0, ...[...peers.values()].map((peer) => peer.lag));
    plot([(tick.emitted - last.emitted) / seconds, (tick.delivered - last.delivered) / seconds, lag]);
  }
  last = { ...tick, now };
  draw();
  if (chosen && ++ticks % 3 === 0) describe();
}

function plot(values) {
  $("#rates").hidden = false;
  $("#plots").replaceChildren(...series.map(({ name, unit, points }, at) => {
    points.push(Math.max(0, values[at]));
    if (points.length > 120) points.shift();
    const top = Math.max(1, ...points), seconds = Math.max(30, points.length);
    const line = points.map((value, at) => `${(at * 120) / seconds},${39 - (38 * value) / top}`).join(" ");
    const number = (value) => Math.round(value).toLocaleString();
    return make("div", {}, make("b", {}, `${number(values[at])} ${unit}`), make("span", {}, name),
      make("svg", { viewBox: "0 0 120 40", preserveAspectRatio: "none", height: 40, "aria-hidden": true }, make("polyline", { points: line })),
      make("span", {}, `max ${number(Math.max(...points))} in ${points.length} s`));
  }));
}

// ---- a `Store`: its nodes and leases --------------------------------------------------------------

/** Shows one block for each store. A store has its own leader, voters and log. */
function onStore({ stores, leases }) {
  $("#raft").hidden = !stores.length;
  const kinds = stores.map(({ kind }) => kind), blocks = $("#raft div");
  $("#raft h2").textContent = kinds.length > 1 ? "Stores" : "Store";
  if (blocks.dataset.stores !== kinds.join()) {
    blocks.dataset.stores = kinds.join();
    const block = (kind) => make("article", {}, make("h3", { hidden: kinds.length < 2 && "" }, kind), make("p", { role: "status" }),
      make("div"), ...Array.from({ length: 4 }, () => make("table")));
    blocks.replaceChildren(...kinds.map(block));
  }
  stores.forEach((store, at) => showStore(blocks.children[at], store, leases.filter((lease) => lease.store === store.kind)));
}

const size = (bytes) => bytes < 2 ** 20 ? `${(bytes / 1024).toFixed(1)} KiB` : `${(bytes / 2 ** 20).toFixed(1)} MiB`;

/** Returns the cells for a replica. A figure that the replica has not reported stays empty. */
function replicaRow({ node, address, zone, role, state, can_serve, problem, applied, behind, writes_waiting, log_bytes, transfer_bytes, transfer_size, compared_at, differs }) {
  const marked = (text) => make("span", { class: !problem ? "" : can_serve ? "stale" : "bad" }, String(text));
  const transfer = transfer_bytes === null ? "" : size(transfer_bytes) + (transfer_size ? ` of ${size(transfer_size)}` : "");
  const compared = differs ? make("span", { class: "bad" }, "differs") : compared_at ? `equal, ${new Date(compared_at).toLocaleTimeString()}` : "";
  return [node ? short(node) : "", (address ?? "unknown") + (zone ? ` (${zone})` : ""), role === "none" ? "" : role, marked(state), applied ?? "", marked(behind ?? ""),
    writes_waiting ?? "", log_bytes === null ? "" : size(log_bytes), transfer, compared];
}

function showStore(block, { health, leader, summary, problems, replicas }, leases) {
  const text = block.querySelector("p"), style = { healthy: "", degraded: "stale", unavailable: "bad" }[health];
  text.textContent = `The store is ${health}: ${summary}.`;
  text.className = style;
  const reasons = make("div", {}, ...problems.map((problem) => make("p", { class: style }, problem)));
  if (!reasons.isEqualNode(text.nextSibling)) text.nextSibling.replaceWith(reasons);
  const date = (time) => time ? new Date(time).toLocaleString() : "";
  const held = leases.map(({ lease, node, since, until, last_run, next_run }) => [
    lease, ...(node ? [located(node), date(since), new Date(until).toLocaleTimeString()] : ["none", "", ""]), date(last_run), date(next_run)]);
  const scheduled = leases.filter(({ runs }) => runs);
  const totals = scheduled.map(({ lease, runs }) => [lease, runs.completed, runs.failed, runs.interrupted, runs.skipped]);
  const notable = scheduled.flatMap(({ lease, runs }) => runs.notable.map(({ due, state, count, attempts, node, cause }) => [
    lease, date(due), count > 1 ? `${state} ${count} times` : state, attempts || "", node ? short(node) : "", cause]));
  const [first, second, third, fourth] = block.querySelectorAll("table");
  const address = replicas.some(({ zone }) => zone) ? "address (zone)" : "address";
  fill(first, ["node", address, "role", "state", "applied index", "behind", "writes waiting", "log", "transfer", "compared"], replicas.map(replicaRow));
  fill(second, ["lease", leader ? "node" : "last known node", "since", "until, if not renewed", "last run", "next run"], held);
  fill(third, ["schedule", "completed", "failed", "interrupted", "skipped"], totals);
  fill(fourth, ["not completed", "due", "outcome", "attempts", "node", "cause"], notable);
}

/** Renders the rows, and replaces the table only if it has changed. */
function fill(table, heads, rows) {
  const cells = ([first, ...rest]) => labelled(heads, make("tr", {}, make("th", { scope: "row" }, first), ...rest.map((text) => make("td", {}, text instanceof Node ? text : String(text)))));
  const head = make("thead", {}, make("tr", {}, ...heads.map((text) => make("th", { scope: "col" }, text))));
  const fresh = make("table", { hidden: !rows.length && "" }, head, make("tbody", {}, ...rows.map(cells)));
  if (!table.isEqualNode(fresh)) table.replaceWith(fresh);
}

// ---- the map ------------------------------------------------------------------------------------

const VALUE_MAX = 1048576; // the size limit of a value. Larger requests may be aborted without a response

/** Updates the table to show these entries, in this order. */
function onEntries(entries) {
  const table = $("#store tbody"), isFirst = $("#store form").hidden;
  $("#store").hidden = $("#store form").hidden = false;
  const old = new Map([...table.rows].map((row) => [row.dataset.key, row]));
  let last;
  for (const entry of entries) {
    const known = old.get(entry[0]), shown = known ?? row(entry);
    if (known) update(known, entry);
    else if (last) last.after(shown);
    else table.prepend(shown);
    if (!known && !isFirst) shown.classList.add("new");
    old.delete(entry[0]);
    last = shown;
  }
  for (const [key, row] of old) update(row, [key, null]);
}

function update(row, entry) {
  if (entry.every((part, at) => part === row.entry[at])) return;
  row.entry = entry;
  show(row);
}

function row(entry) {
  const [key] = entry;
  const onclick = async () => {
    if (!confirm(`Delete “${key}” on all nodes?`)) return;
    if (isEdited(made.cells[1].firstChild)) undo(made, made.cells[1].firstChild);
    if (await write("DELETE", key)) update(made, [key, null]);
  };
  const remove = make("button", { type: "button", "aria-label": `delete ${key}`, onclick }, "Delete");
  const made = make("tr", { "data-key": key }, make("th", { scope: "row" }, make("div", {}, key)), make("td"), make("td", {}, remove));
  made.entry = entry;
  made.cells[1].append(field(made));
  return made;
}

/** Creates an input for the value, or read-only text if a single-line input would alter it. */
function field(row) {
  const [key, value, editable] = row.entry;
  if (!editable) return make("pre", {}, value);
  const input = make("input", {
    "aria-label": `value of ${key}`, value,
    onblur: () => row.querySelector(".stale") || save(row, input), // if it has changed elsewhere, only Enter overwrites it
    oninput: () => row.querySelector(".saved")?.remove(),
    onkeydown: (event) => {
      if (event.isComposing || !isEdited(input)) return;
      if (event.key === "Enter") save(row, input);
      if (event.key === "Escape") {
        event.stopPropagation();
        undo(row, input);
      }
    },
  });
  return input;
}

/** Returns whether the user has edited the field. */
function isEdited(field) {
  return field.value !== field.defaultValue;
}

function undo(row, input) {
  input.value = input.defaultValue;
  input.sent = undefined;
  show(row);
}

/** Shows the latest value of a row, without discarding an edit in progress. */
function show(row) {
  const [, value, editable] = row.entry, cell = row.cells[1], old = cell.firstChild;
  if (isEdited(old) && old.value !== value) {
    if (old.sent !== undefined || old.defaultValue === value) return;
    const what = value === null ? "Deleted elsewhere." : `Changed elsewhere to “${value}”.`;
    return note(row, "stale", `${what} Enter overwrites that, Escape undoes your edit.`);
  }
  if (value === null) return drop(row);
  if (editable && old.matches("input:focus")) {
    old.value = old.defaultValue = value;
    cell.querySelector(".stale")?.remove();
  } else if (!editable || old.defaultValue !== value || cell.querySelector(".stale")) {
    const fresh = field(row);
    fresh.classList.add("new");
    cell.replaceChildren(fresh);
  }
}

/** Shows a note next to a row's field, replacing any previous note. */
function note(row, kind, text) {
  row.cells[1].children[1]?.remove();
  row.cells[1].append(make("p", { class: kind, role: "status" }, text));
}

/** Removes a row. The focus goes to the next one. */
function drop(row) {
  const hadFocus = row.contains(document.activeElement), next = row.nextElementSibling ?? row.previousElementSibling;
  row.remove();
  if (hadFocus) (next?.querySelector("button") ?? $("#store form").key).focus();
}

async function save(row, input) {
  const value = input.value, shown = row.entry;
  if (!isEdited(input) || input.sent === value) return;
  input.sent = value;
  const isSaved = await write("PUT", row.dataset.key, value);
  if (input.sent !== value) return; // superseded by a later write, or the edit was undone
  input.sent = undefined;
  if (!isSaved) return undo(row, input);
  input.defaultValue = value;
  note(row, "saved", "Saved");
  if (row.entry === shown) row.entry = [row.dataset.key, value, true];
  else show(row);
}

const SAME_SITE = { "x-same-site": "1" }; // cross-site requests cannot set this header
const WRITE_TIMEOUT = 30_000; // how long a write may take, in ms
let written = Promise.resolve(); // writes are chained, because concurrent requests could be reordered

async function write(method, key, value = "") {
  const refuse = (why) => void ($("#refused").textContent = `${method === "PUT" ? "Not saved" : "Not deleted"}: ${why}`);
  $("#refused").textContent = "";
  const { size } = new Blob([value]);
  if (size > VALUE_MAX) return refuse(`the value has ${size} bytes: shorten it to ${VALUE_MAX}`);
  const send = () => fetch(`${base}/page/store?key=${encodeURIComponent(key)}`, { method, headers: SAME_SITE, body: value, signal: AbortSignal.timeout(WRITE_TIMEOUT) });
  const answer = await (written = written.then(send).catch(() => null));
  if (answer?.ok) return true;
  refuse(answer ? (await answer.text()).trim() || `HTTP status ${answer.status}` : "this node does not answer");
}

$("#store").addEventListener("input", () => ($("#refused").textContent = ""));
$("#store form").addEventListener("submit", async (event) => {
  event.preventDefault();
  const form = event.target;
  if (await write("PUT", form.key.value, form.value.value)) {
    form.reset();
    form.key.focus();
  }
});

// ---- start --------------------------------------------------------------------------------------

$("#store").hidden = !$("#store tbody").rows.length;
$("#store tbody").replaceChildren();
const handlers = { members: onMembers, change: onChange, tick: onTick, store: onStore, entries: onEntries };

/** Subscribes to updates. The node ends each response immediately, and `EventSource` reconnects. */
function connect() {
  const source = new EventSource(`${base}/page/live`);
  let isAnswered = false;
  for (const [name, handler] of Object.entries(handlers)) {
    source.addEventListener(name, (event) => {
      isAnswered = true;
      handler(JSON.parse(event.data));
    });
  }
  source.onerror = () => {
    if (isAnswered) return void (isAnswered = false); // the normal end of a response
    last = undefined;
    status("This node does not answer. Retrying …", true);
    if (source.readyState === EventSource.CLOSED) setTimeout(connect, 3000); // browsers do not reconnect after an HTTP error
  };
}
connect();
addEventListener("resize", draw);
