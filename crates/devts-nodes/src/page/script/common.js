// What all sections use: elements, requests, and the notices about outdated figures. `page.rs` joins the files
// of this directory into one script.
"use strict";
const base = location.pathname.replace(/\/$/, "");
const $ = (selector) => document.querySelector(selector);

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

const size = (bytes) => bytes < 1024 ? `${bytes} B` : bytes < 2 ** 20 ? `${(bytes / 1024).toFixed(1)} KiB` : `${(bytes / 2 ** 20).toFixed(1)} MiB`;

/** Renders the rows, and replaces the table only if it has changed. */
function fill(table, heads, rows) {
  const cells = ([first, ...rest]) => labelled(heads, make("tr", {}, make("th", { scope: "row" }, first), ...rest.map((text) => make("td", {}, text instanceof Node ? text : String(text)))));
  const head = make("thead", {}, make("tr", {}, ...heads.map((text) => make("th", { scope: "col" }, text))));
  const fresh = make("table", { hidden: !rows.length && "" }, head, make("tbody", {}, ...rows.map(cells)));
  if (!table.isEqualNode(fresh)) table.replaceWith(fresh);
}

// ---- requests -----------------------------------------------------------------------------------

const CALL_TIMEOUT = 12_000; // in ms; longer than the timeout of a call to a store

/** Calls a route of the page, and returns the body of the response. */
async function fetchText(method, path, { headers, body, timeout = CALL_TIMEOUT } = {}) {
  const noResponse = () => Promise.reject(new Error("this node does not answer"));
  const response = await fetch(base + path, {
    method, body, cache: "no-store", signal: AbortSignal.timeout(timeout),
    headers: { "x-same-site": "1", ...headers }, // cross-site requests cannot set this header
    referrerPolicy: "same-origin", // shows the server whether its cookie can be `Secure`
  }).catch(noResponse);
  const text = await response.text().catch(noResponse);
  if (response.ok) return text;
  const isFromProxy = !response.headers.get("content-type")?.startsWith("text/plain");
  throw new Error((!isFromProxy && text.trim()) || `HTTP status ${response.status}`);
}

async function fetchJson(method, path) {
  return JSON.parse(await fetchText(method, path));
}

// ---- freshness ----------------------------------------------------------------------------------

const MAX_AGE = 5000; // how long figures count as current, in ms

/**
 * Marks sections as out of date unless their figures keep arriving. A request to a frozen process neither
 * fails nor completes, so the age of the figures decides as well as errors.
 */
class Freshness {
  isOutdated = false;
  #sections;
  #onChange;
  #updatedAt = Date.now(); // unlike `performance.now()`, this clock advances while the device sleeps
  #hasFigures = false;
  #reason = "";

  constructor(selector, onChange = () => {}) {
    this.#sections = document.querySelectorAll(selector);
    this.#onChange = onChange;
    for (const section of this.#sections) section.prepend(make("aside", { class: "age", role: "status", hidden: "" }));
    setInterval(() => this.#show(), 500);
    document.addEventListener("visibilitychange", () => this.#show()); // timers are slow in a hidden tab
  }

  /** Records that current figures have arrived. */
  confirm() {
    this.#updatedAt = Date.now();
    this.#hasFigures = true;
    this.#reason = "";
    this.#show();
  }

  /** Records why no figures have arrived. */
  fail(reason) {
    this.#reason = reason;
    this.#show();
  }

  get notice() {
    const reason = this.#reason || "waiting for this node to answer";
    return this.#hasFigures ? `Out of date since ${new Date(this.#updatedAt).toLocaleString()}: ${reason}` : `Not loaded: ${reason}`;
  }

  #show() {
    const wasOutdated = this.isOutdated;
    this.isOutdated = !!this.#reason || Date.now() - this.#updatedAt > MAX_AGE;
    if (!this.isOutdated && !wasOutdated) return;
    const text = this.isOutdated ? this.notice : "";
    const field = $("input:focus"), top = field?.getBoundingClientRect().top;
    for (const section of this.#sections) {
      const notice = section.firstElementChild;
      section.classList.toggle("outdated", this.isOutdated);
      notice.hidden = !this.isOutdated;
      if (notice.textContent !== text) notice.textContent = text;
    }
    this.#onChange();
    if (field) scrollBy(0, field.getBoundingClientRect().top - top); // the notices must not push an edit out of view
  }
}

/** Calls `refresh` for as long as the page is open, and reports the outcomes to `freshness`. */
async function poll(freshness, refresh, { interval = 1000, whileHidden = false } = {}) {
  for (;;) {
    if (whileHidden || !document.hidden) await refresh().then(() => freshness.confirm(), (error) => freshness.fail(error.message));
    await new Promise((resolve) => setTimeout(resolve, interval));
  }
}
