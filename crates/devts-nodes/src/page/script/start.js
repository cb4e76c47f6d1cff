// Polls the node, and passes its events to the sections.

const liveFreshness = new Freshness("#graph, #node, #changes, #rates, #raft", () => {
  if (liveFreshness.isOutdated) last = undefined; // a rate must not span the gap
  showHeadline();
  showStores();
});
showRates();
const mapFreshness = new Freshness("#store");
const handlers = { members: onMembers, change: onChange, tick: onTick, store: onStore, entries: onEntries };
let lastEventId = "";

/** Fetches and applies the changes. `EventSource` has no timeout, and hides the reason for an error. */
async function refreshLive() {
  const text = await fetchText("GET", "/page/live", { headers: { "last-event-id": lastEventId } }).catch((error) => {
    mapFreshness.fail(error.message);
    throw error;
  });
  const events = text.split("\n\n").map((event) => Object.fromEntries(event.split("\n").map((line) => line.split(/: ?(.*)/s))));
  // A proxy may respond with a page of its own, such as a login form.
  if (!events.some(({ event }) => event === "tick")) throw new Error("the response does not come from this node");
  for (const { event, data, id } of events) {
    handlers[event]?.(JSON.parse(data));
    lastEventId = id ?? lastEventId;
  }
  if (!events.some(({ event }) => event === "busy")) mapFreshness.confirm();
  else if (mapFreshness.isOutdated) mapFreshness.fail("the node of the map is busy");
}

$("#store").hidden = !$("#store tbody").rows.length;
$("#store tbody").replaceChildren();
poll(liveFreshness, refreshLive, { whileHidden: true }); // so that the list of changes has their times
addEventListener("resize", draw);
