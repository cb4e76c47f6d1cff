// The rates of this node.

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
  series.forEach(({ points }, at) => {
    points.push(Math.max(0, values[at]));
    if (points.length > 120) points.shift();
  });
  showRates();
}

/** Also draws the plots without points, so that the first rates do not move the sections below them. */
function showRates() {
  const number = (value) => (value === undefined ? "–" : Math.round(value).toLocaleString());
  $("#plots").replaceChildren(...series.map(({ name, unit, points }) => {
    const top = Math.max(1, ...points), seconds = Math.max(30, points.length);
    const line = points.map((value, at) => `${(at * 120) / seconds},${39 - (38 * value) / top}`).join(" ");
    return make("div", {}, make("b", {}, `${number(points.at(-1))} ${unit}`), make("span", {}, name),
      make("svg", { viewBox: "0 0 120 40", preserveAspectRatio: "none", height: 40, "aria-hidden": true }, make("polyline", { points: line })),
      make("span", {}, points.length ? `max ${number(Math.max(...points))} in ${points.length} s` : "measuring"));
  }));
}
