// The replicas and leases of each `Store`.

let storeReport = { stores: [], leases: [] };

function onStore(report) {
  storeReport = report;
  showStores();
}

/** Shows one block for each store. A store has its own leader, voters and log. */
function showStores() {
  const { stores, leases } = storeReport;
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
  const sentence = liveFreshness.isOutdated ? "The health and the leader of the store are unknown. This is its last report." : `The store is ${health}: ${summary}.`;
  if (text.textContent !== sentence) text.textContent = sentence;
  text.className = liveFreshness.isOutdated ? "" : style;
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
