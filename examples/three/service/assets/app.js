// The page of one instance. All URLs are relative, so it works at any host name and behind an HTTPS proxy.
// Text from users is only ever inserted as text, and never as HTML.

const MAIL_CELLS = 72;
const REPORT_CELLS = 12;
const REPORT_SECONDS = 2;
const HISTORY = 100;
const FIRST_BACKOFF = 500; // in ms
const MAX_BACKOFF = 4000;

const $ = (selector) => document.querySelector(selector);
let socket, user, mails, errorTimer;
let chatCursor = ""; // from where the next socket resumes the chat
let backoff = FIRST_BACKOFF;
let senders = []; // the instance that sent each recent mail

function element(tag, className, ...children) {
  const created = Object.assign(document.createElement(tag), { className });
  created.append(...children);
  return created;
}

const color = (instance) => `color-${[...instance].reduce((sum, letter) => sum + letter.codePointAt(0), 2) % 3}`;
const badge = (instance) =>
  Object.assign(element("span", `badge ${color(instance)}`, instance), { title: `on instance ${instance}` });
const cells = (count, className) =>
  Array.from({ length: Math.max(0, Math.min(count, MAIL_CELLS)) }, () => element("span", className));

// ---- updates from the server ----

function connect() {
  socket = new WebSocket(new URL(`live?cursor=${chatCursor}`, location).href.replace(/^http/, "ws"));
  socket.onmessage = ({ data }) => {
    const { hello, line, cursor, lagged, status, sent } = JSON.parse(data);
    chatCursor = line?.cursor ?? cursor ?? lagged ?? chatCursor;
    if (hello) showHello(hello);
    if (line) showLine(line);
    if (lagged) addToChat(element("i", "", "Some lines are missing here, because the chat keeps only recent ones."));
    if (status) showStatus(status);
    if (sent) senders = [...senders, sent].slice(-MAIL_CELLS);
  };
  socket.onclose = () => {
    document.body.classList.add("offline");
    // Backoff and jitter keep all browsers from returning at once to an instance that has just started.
    setTimeout(connect, backoff * (0.2 + 0.8 * Math.random()));
    backoff = Math.min(2 * backoff, MAX_BACKOFF);
  };
}

// The server learns the user from the handshake, so a login needs a new socket.
function reconnect() {
  if (socket.readyState === WebSocket.CLOSED) return; // `onclose` connects again
  socket.onclose = null;
  socket.close();
  connect();
}

function showHello(hello) {
  user = hello.user;
  backoff = FIRST_BACKOFF;
  document.body.className = `${color(hello.instance)} ${window === top ? "" : "embedded"}`;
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

function showStatus(status) {
  const chip = ([name, tabs]) => element("li", "", element("span", "", name), ...tabs.sort().map(badge));
  $("#online").replaceChildren(...Object.entries(status.online).map(chip));
  mails = status.mails ?? mails;
  if (mails) showMails();
  if (!status.mails) $("#queue").textContent = "Unavailable: the queue needs a majority of the instances";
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

// Returns whether the request succeeded, and shows the reason if it did not.
async function post(path, body) {
  const response = await fetch(path, { method: "POST", body }).catch(() => null);
  clearTimeout(errorTimer);
  $("#error").hidden = !!response?.ok;
  if (response?.ok) return true;
  $("#error").textContent = response ? (await response.text()) || "The request failed." : "The instance did not respond.";
  errorTimer = setTimeout(() => ($("#error").hidden = true), 4000);
  return false;
}

$("#login").onsubmit = async (event) => {
  event.preventDefault();
  if (await post("login", $("#name").value)) reconnect();
};
$("#logout").onclick = async () => {
  if (await post("logout")) reconnect();
};
$("#say").onsubmit = async (event) => {
  event.preventDefault();
  const text = $("#text").value;
  $("#text").value = "";
  if (!(await post("say", text))) $("#text").value ||= text;
};
document.querySelectorAll("[data-mails]").forEach((button) => (button.onclick = () => post("mails", button.dataset.mails)));

// Notices a login in another tab. The demonstration needs that for its frames, and your service probably does not.
setInterval(async () => {
  if (user || document.hidden || socket.readyState !== WebSocket.OPEN) return;
  const response = await fetch("me").catch(() => null);
  if (response?.ok && (await response.text()) && !user) reconnect();
}, 500);

document.body.classList.toggle("embedded", window !== top);
if (window !== top) parent.postMessage("loaded", "*");
connect();
