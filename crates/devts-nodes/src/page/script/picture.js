// The picture of the members, and the details of the chosen node.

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
  headline = `${running}, ${guests ? count(guests, "guest") + ", " : ""}seen from ${located(me)}`;
  showHeadline();
}

let headline = "";

function showHeadline() {
  const text = liveFreshness.isOutdated ? liveFreshness.notice : headline;
  if ($("#status").textContent !== text) $("#status").textContent = text;
  $("#status").className = liveFreshness.isOutdated ? "bad" : "";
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
async function choose(id) {
  const isOpen = id === chosen;
  close();
  if (!isOpen) chosen = id;
  draw();
  if (!chosen) return;
  // On a phone the details are below the picture, and they grow when the cause of a failure arrives.
  const reveal = () => id === chosen && $("#node").scrollIntoView({ block: "nearest" });
  const described = describe();
  reveal();
  await described;
  reveal();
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
  // The reasons say how long ago something happened, so they do not stay on the page after an error.
  const why = await fetchText("GET", `/page/why/${id}`, { timeout: MAX_AGE }).catch((error) => `Cannot load the reasons: ${error.message}`);
  const selection = getSelection();
  const isCopied = selection.type === "Range" && text.contains(selection.anchorNode);
  if (id !== chosen || isCopied) return;
  const isAtEnd = text.scrollHeight - text.scrollTop - text.clientHeight < 5;
  text.textContent = why;
  if (isAtEnd) text.scrollTop = text.scrollHeight; // the latest reason is the last line
}

document.addEventListener("keydown", (event) => event.key === "Escape" && chosen && choose(chosen));
