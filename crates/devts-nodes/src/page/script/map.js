// The entries of the map, and their editor.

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
    note(made, "pending", "Deleting …");
    const error = await write("DELETE", key);
    if (error) note(made, "failed", error);
    else update(made, [key, null]);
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
    onblur: () => row.querySelector(".stale, .failed") || save(row, input), // after a conflict or an error, only Enter writes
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
  row.cells[1].children[1]?.remove();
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
    cell.querySelector(".stale, .failed")?.remove();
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
  if (kind === "failed") row.scrollIntoView({ block: "nearest" });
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
  note(row, "pending", "Saving …");
  const error = await write("PUT", row.dataset.key, value);
  if (input.sent !== value) return; // superseded by a later write, or the edit was undone
  input.sent = undefined;
  if (error) return note(row, "failed", `${error}. Enter retries, Escape undoes your edit.`);
  input.defaultValue = value;
  note(row, "saved", "Saved");
  if (row.entry === shown) row.entry = [row.dataset.key, value, true];
  else show(row);
}

const WRITE_TIMEOUT = 30_000; // how long a write may take, in ms
let written = Promise.resolve(); // writes are chained, because concurrent requests could be reordered

/** Sends a write. Returns a message if it has failed. */
async function write(method, key, value = "") {
  const { size } = new Blob([value]);
  if (size > VALUE_MAX) return `Not saved: the value has ${size} bytes: shorten it to ${VALUE_MAX}`;
  const send = () => fetchText(method, `/page/store?key=${encodeURIComponent(key)}`, { body: value, timeout: WRITE_TIMEOUT });
  // A write without a response may still be applied.
  written = written.then(send).then(() => "", (error) => `Not confirmed: ${error.message}`);
  return written;
}

function showOutcome(kind, text) {
  $("#outcome").className = kind;
  $("#outcome").textContent = text;
}

$("#store form").addEventListener("input", () => $("#outcome.failed") && showOutcome("", ""));
$("#store form").addEventListener("submit", async (event) => {
  event.preventDefault();
  const form = event.target, key = form.key.value, value = form.value.value;
  showOutcome("pending", "Saving …");
  const error = await write("PUT", key, value);
  showOutcome(error && "failed", error);
  const isUnchanged = form.key.value === key && form.value.value === value; // the user may have typed on
  if (error || !isUnchanged) return;
  form.reset();
  if (form.contains(document.activeElement)) form.key.focus();
});
