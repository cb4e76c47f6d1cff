// The page of one instance. All URLs are relative, so it works at any host name and behind an HTTPS proxy.
// Text from users is only ever inserted as text, and never as HTML.

const MAIL_CELLS = 72;
const REPORT_CELLS = 12;
const REPORT_SECONDS = 2;
const HISTORY = 100;
const FIRST_BACKOFF = 500; // in ms
const MAX_BACKOFF = 4000;
const MAX_STATUS_AGE = 5000; // the instance sends its status about once a second
const SOCKET_TIMEOUT = 30_000; // a connection can die without an error, for example when a phone changes networks
const REQUEST_TIMEOUT = 15_000; // longer than the instance waits for a quorum

const $ = (selector) => document.querySelector(selector);
let socket, user, mails;
let statusAt; // when the last status arrived
let heardAt; // when the socket was opened, or last received something
let chatCursor = ""; // from where the next socket resumes the chat
let backoff = FIRST_BACKOFF;
let senders = []; // the instance that sent each recent mail

function element(tag, className, ...children) {
  const created = Object.assign(document.createElement(tag), { className });
  created.append(...children);
  return created;
}

const isOffline = () => document.body.classList.contains("offline");
const color = (instance) => `color-${[...instance].reduce((sum, letter) => sum + letter.codePointAt(0), 2) % 3}`;
const badge = (instance) =>
  Object.assign(element("span", `badge ${color(instance)}`, instance), { title: `on instance ${instance}` });
const cells = (count, className) =>
  Array.from({ length: Math.max(0, Math.min(count, MAIL_CELLS)) }, () => element("span", className));

// ---- updates from the server ----

function connect() {
  heardAt = Date.now();
  socket = new WebSocket(new URL(`live?cursor=${chatCursor}`, location).href.replace(/^http/, "ws"));
  socket.onmessage = ({ data }) => {
    heardAt = Date.now();
    const { hello, line, cursor, lagged, status, sent } = JSON.parse(data);
    chatCursor = line?.cursor ?? cursor ?? lagged ?? chatCursor;
    if (hello) showHello(hello);
    if (line) showLine(line);
    if (lagged) addToChat(element("i", "", "Some lines are missing here, because the chat keeps only recent ones."));
    if (status) showStatus(status);
    if (sent) senders = [...senders, sent].slice(-MAIL_CELLS);
  };
  socket.onclose = () => {
    if (!isOffline()) showOffline();
    // Backoff and jitter keep all browsers from returning at once to an instance that has just started.
    setTimeout(connect, backoff * (0.2 + 0.8 * Math.random()));
    backoff = Math.min(2 * backoff, MAX_BACKOFF);
  };
}

// Replaces the socket. A login needs that, because the server learns the user from the handshake.
function reconnect() {
  if (socket.readyState === WebSocket.CLOSED) return; // `onclose` connects again
  socket.onclose = null;
  socket.close();
  connect();
}

function showHello(hello) {
  user = hello.user;
  backoff = FIRST_BACKOFF;
  document.body.classList.remove("color-0", "color-1", "color-2");
  document.body.classList.add(color(hello.instance));
  $("#title").textContent = `Instance ${hello.instance}`;
  $("#login").hidden = !!user;
  $("#account").hidden = !user;
  $("#user").textContent = user;
  document.querySelectorAll(".needs-login").forEach((control) => (control.disabled = !user));
}

function showLine({ user, text, instance }) {
  addToChat(badge(instance), " ", element("b", "", user), ` ${text}`);
}

function addToChat(...content) {
  const lines = $("#lines");
  lines.append(element("li", "", ...content));
  if (lines.children.length > HISTORY) lines.firstChild.remove();
  lines.scrollTop = lines.scrollHeight;
}

function showOffline(reason = "The instance does not respond.") {
  const age = statusAt ? `Out of date since ${new Date(statusAt).toLocaleTimeString()}.` : "Not connected.";
  const text = `${age} ${reason}`;
  if ($("#notice").textContent !== text) $("#notice").textContent = text;
  document.body.classList.add("offline");
}

// A frozen instance keeps its socket open, so only the age of the status shows that it is out of date.
function checkAge() {
  if (!isOffline() && Date.now() - statusAt > MAX_STATUS_AGE) showOffline();
  if (Date.now() - heardAt > SOCKET_TIMEOUT) reconnect();
}

// A WebSocket does not tell why it has failed. An instance that waits for its peers says so in its probe.
async function explainOutages() {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, 1000));
    if (!isOffline()) continue;
    const response = await request("ready", {}, MAX_STATUS_AGE);
    if (isOffline()) showOffline(response?.ok ? "Connecting." : response?.text || undefined);
  }
}

function showStatus(status) {
  statusAt = Date.now();
  document.body.classList.remove("offline");
  const chip = ([name, tabs]) => element("li", "", element("span", "", name), ...tabs.sort().map(badge));
  $("#online").replaceChildren(...Object.entries(status.online).map(chip));
  mails = status.mails ?? mails;
  if (mails) showMails();
  if (!status.mails) $("#queue").textContent = "Unavailable: the queue needs a majority of the instances";
  $("#mails").classList.toggle("old", !status.mails);
  $("#queue").classList.toggle("bad", !status.mails);
  showReports(status.reports);
}

function showMails() {
  const { waiting, running, sent } = mails;
  const free = Math.max(0, MAIL_CELLS - waiting - running);
  const done = senders.slice(Math.max(0, senders.length - free)).map((instance) => element("span", color(instance)));
  const all = [...done, ...cells(running, "running"), ...cells(waiting, "waiting"), ...cells(free, "free")];
  $("#mails").replaceChildren(...all.slice(0, MAIL_CELLS));
  $("#queue").textContent = `${waiting} waiting, ${running} running, ${sent} sent`;
}

function showReports(reports) {
  const last = reports.at(-1);
  const slots = Array.from({ length: REPORT_CELLS }, (_, index) =>
    reports.find(({ due }) => due === last.due - REPORT_SECONDS * (REPORT_CELLS - 1 - index)));
  const cell = (report) => (report ? element("span", color(report.instance), report.instance) : element("span", "free"));
  $("#reports").replaceChildren(...slots.map(cell));
  $("#job").textContent = last
    ? `Last run at ${new Date(1000 * last.due).toLocaleTimeString()} on instance ${last.instance}`
    : "No recent run";
}

// ---- actions ----

// Returns `null` if no response arrives in time. The HTML of a proxy's error page is left out of `text`.
async function request(path, options, timeout = REQUEST_TIMEOUT) {
  try {
    const response = await fetch(path, { ...options, signal: AbortSignal.timeout(timeout) });
    const isPlain = response.headers.get("content-type")?.startsWith("text/plain");
    return { ok: response.ok, status: response.status, text: isPlain ? await response.text() : "" };
  } catch {
    return null;
  }
}

// Lists a request in the section of `control` while it is pending. If it fails, its item shows the reason
// until the next request, and is returned.
async function post(control, pending, path, body) {
  const list = control.closest("section").querySelector(".requests");
  list.querySelectorAll(".bad:not(:has(button))").forEach((old) => old.remove());
  const item = list.appendChild(element("li", "pending", ...pending));
  list.scrollTop = list.scrollHeight;
  const response = await request(path, { method: "POST", body });
  if (response?.ok) return void item.remove();
  const reason = response?.status === 413 ? "That is too long." : response?.text || "The instance did not respond.";
  const isRefused = response?.status < 500;
  item.className = "bad";
  item.replaceChildren(isRefused ? reason : `${reason} The request may still take effect.`);
  return item;
}

$("#login").onsubmit = async (event) => {
  event.preventDefault();
  if (!(await post(event.target, ["Logging in …"], "login", $("#name").value))) reconnect();
};
$("#logout").onclick = async ({ target }) => {
  if (!(await post(target, ["Logging out …"], "logout"))) reconnect();
};
$("#say").onsubmit = async (event) => {
  event.preventDefault();
  const field = $("#text");
  const text = field.value;
  field.value = "";
  const failure = await post(field, ["Sending", element("q", "", text)], "say", text);
  if (!failure) return;
  if (!field.value) return void (field.value = text);
  // The user has started the next message, so this one stays in the list until they take it back.
  const edit = element("button", "", "Edit");
  edit.onclick = () => {
    field.value = `${field.value} ${text}`.trim();
    failure.remove();
    field.focus();
  };
  failure.append(element("q", "", text), edit);
};
for (const button of document.querySelectorAll("[data-mails]")) {
  button.onclick = () => post(button, [`Queueing ${button.dataset.mails} mails …`], "mails", button.dataset.mails);
}

// Notices a login in another tab. The demonstration needs that for its frames, and your service probably does not.
setInterval(async () => {
  if (user || document.hidden || isOffline() || socket.readyState !== WebSocket.OPEN) return;
  const response = await request("me");
  if (response?.ok && response.text && !user) reconnect();
}, 500);

document.body.classList.toggle("embedded", window !== top);
if (window !== top) parent.postMessage("loaded", "*");
connect();
setInterval(checkAge, 500);
explainOutages();
