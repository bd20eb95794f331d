/* The live page of one node. Each second it asks this node for /status and for what is new in
 * /history, and shows them. It asks no other host.
 *
 * All that comes from the network is shown as text, never as HTML. What has not changed is not
 * written again, so that the focus and what somebody has selected stay. */
const SECONDS = 300; // that the curves show
const LIMIT_MS = 5000; // for one answer
const NEAR = 64; // entries or transactions

const $ = id => document.getElementById(id);
const past = {newest: 0, commits: [], mean: [], slowest: [], leader: []};
let status = null; // the last one
let silentSince = null; // this node does not answer
let paused = false;
let token = "";
try {
  token = sessionStorage.getItem("token") || "";
} catch {
  // a browser that keeps nothing: it has to be pasted after each reload
}

/* ---- Asking ------------------------------------------------------------------------------- */

class Refusal extends Error {
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

async function ask(path) {
  const headers = {Accept: "application/json"};
  if (token) headers.Authorization = `Bearer ${token}`;
  const answer = await fetch(path, {
    headers, credentials: "omit", cache: "no-store", redirect: "error",
    signal: AbortSignal.timeout(LIMIT_MS),
  });
  const document = await answer.json();
  if (!answer.ok) throw new Refusal(document.error.code, document.error.message);
  return document;
}

/* A number that was counted by the machine's clock: it starts anew with the machine. */
function remember(news) {
  if (!news.newest) return; // the node has just begun
  const missing = news.newest - past.newest - news.leader_id.length;
  const add = (list, values) => {
    if (missing < 0) list.length = 0;
    list.push(...Array(Math.min(Math.max(missing, 0), SECONDS)).fill(null), ...values);
    list.splice(0, list.length - SECONDS);
  };
  add(past.commits, news.commits_per_second);
  add(past.mean, news.latency_mean_ms);
  add(past.slowest, news.latency_slowest_ms);
  add(past.leader, news.leader_id);
  past.newest = news.newest;
}

async function round() {
  const begun = new Date();
  let show = showCluster;
  try {
    const answers = await Promise.all([ask("status"), ask(`history?after=${past.newest}`)]);
    status = answers[0];
    remember(answers[1]);
    silentSince = null;
  } catch (error) {
    if (!(error instanceof Refusal)) silentSince ??= begun;
    show = () => error instanceof Refusal ? showRefusal(error) : showSilence();
  }
  if (!paused) show(); // it may have been paused meanwhile
}

async function live() {
  for (;;) {
    const begun = Date.now();
    if (!paused && !document.hidden) {
      await round().catch(error => headline("This page has a fault", `Please report it: ${error.stack}`));
    }
    await new Promise(resolve => setTimeout(resolve, Math.max(100, begun + 1000 - Date.now())));
  }
}

/* ---- Words -------------------------------------------------------------------------------- */

function bytes(n) {
  const units = ["bytes", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let i = 0;
  for (; n >= 1024 && i < units.length - 1; i++) n /= 1024;
  return `${i > 0 && n < 10 ? n.toFixed(1) : Math.round(n)} ${units[i]}`;
}

function milliseconds(ms) {
  if (ms === null) return "–";
  return ms >= 1000 ? `${(ms / 1000).toFixed(1)} s` : `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;
}

const count = n => n.toLocaleString("en");
const many = (n, thing) => `${count(n)} ${thing}${n === 1 ? "" : "s"}`;
const time = date => date.toLocaleTimeString("en-GB");

/* ---- Writing ------------------------------------------------------------------------------ */

const written = new WeakMap();

/* Each part is text, or [tag, text, attributes]. */
function put(element, ...parts) {
  const key = JSON.stringify(parts);
  if (written.get(element) === key) return;
  written.set(element, key);
  element.replaceChildren(...parts.map(part => {
    if (!Array.isArray(part)) return String(part);
    const made = document.createElement(part[0]);
    made.textContent = part[1];
    for (const [name, value] of Object.entries(part[2] || {})) made.setAttribute(name, value);
    return made;
  }));
}

/* As many children as there are values, each written by write(child, value). */
function each(parent, tag, values, write) {
  while (parent.children.length > values.length) parent.lastElementChild.remove();
  while (parent.children.length < values.length) parent.append(document.createElement(tag));
  values.forEach((value, i) => write(parent.children[i], value));
}

/* rows: lists of cells, a cell: a list of parts. The columns are as their headings are. */
function table(body, rows) {
  const headings = body.parentElement.querySelectorAll("thead th");
  each(body, "tr", rows, (row, cells) => {
    if (!row.children.length) {
      row.append(...cells.map((_, i) => document.createElement(i ? "td" : "th")));
      row.firstElementChild.scope = "row";
    }
    cells.forEach((parts, i) => {
      row.children[i].className = headings[i].className;
      put(row.children[i], ...parts);
    });
  });
}

/* ---- Who leads, and what is wrong ----------------------------------------------------------- */

function headline(text, detail) {
  put($("headline"), text);
  put($("detail"), detail);
  document.title = `${text} – Flotilla`;
}

/* For those who do not see the page: only what changes seldom. */
function announce() {
  const wrong = status.problems.map(p => p.check);
  put($("news"), `${$("headline").textContent}.`, wrong.length ? ` Wrong: ${wrong.join(", ")}.` : "");
}

function showSummary() {
  const there = status.members.filter(m => m.connected).length;
  const all = status.members.length;
  const nodes = there === all ? (all === 1 ? "It is the only node" : `All ${all} nodes answer`)
    : `${there} of ${all} nodes answer`;
  if (status.leader) {
    headline(`Node ${status.leader.id} leads`,
      `${nodes}. ${status.problems.length ? "" : "Nothing is wrong."}`);
  } else {
    headline("No node leads", `${nodes}. Reads go on, writes wait for a leader.`);
  }
}

function showProblems() {
  $("wrong").hidden = !status.problems.length;
  $("wrong").classList.toggle("serious", status.problems.some(p => p.serious));
  each($("problems"), "li", status.problems, (item, p) =>
    put(item, ["b", p.serious ? "✕" : "!"], ["strong", `${p.check} ${p.why}`],
      ...(p.remedy ? [["span", p.remedy]] : [])));
}

/* ---- Nodes and databases -------------------------------------------------------------------- */

/* Under load a node is always a little behind what this one knows: no reason to warn. */
const isWell = (health, behind) => health === "healthy" || (health === "lagging" && behind <= NEAR);

const pageOf = m => `${location.protocol}//${m.http}/`;

function nodeState(m, behind) {
  if (!m.connected) return ["span", "✕ does not answer", {class: "bad"}];
  if (m.self && !status.ready) return ["span", "! not ready", {class: "warn"}];
  if (m.lame_duck) return ["span", "! lame duck", {class: "warn"}];
  if (!isWell(m.health, behind)) return ["span", `! ${m.health}`, {class: "warn"}];
  return ["span", "✓ healthy", {class: "good"}];
}

function showNodes() {
  const furthest = Math.max(status.commit_index, ...status.members.map(m => m.applied_index));
  table($("node-rows"), status.members.map(m => [
    [m.self || !m.http ? `${m.id}` : ["a", `${m.id}`, {href: pageOf(m), "aria-label": `Page of node ${m.id}`}],
      ["small", m.http || m.address], ...(m.self ? [["small", "this page"]] : [])],
    [m.leader ? "leader" : !m.connected ? "–" : m.role === "voter" ? "follower" : m.role],
    m.applied_index ? [count(m.leader ? 0 : furthest - m.applied_index), ["small", `at ${count(m.applied_index)}`]] : ["–"],
    [nodeState(m, furthest - m.applied_index), ...(m.free_bytes ? [["small", `${bytes(m.free_bytes)} free`]] : [])],
  ]));
}

/* Of a database: its newest position, and the state of its copies. */
function whereabouts(d) {
  const copies = status.members.filter(m => m.connected)
    .map(m => ({node: m.id, ...(m.self ? d : m.databases[d.name])}));
  const newest = copies.map(c => BigInt(c.txid ?? 0)).reduce((a, b) => a > b ? a : b, 0n);
  const behind = c => newest - BigInt(c.txid ?? 0);
  const bad = copies.filter(c => !isWell(c.health, behind(c))).map(c =>
    c.txid ? `node ${c.node} ${c.health}, ${count(behind(c))} behind` : `not on node ${c.node}`);
  const good = `${copies.length - bad.length} of ${status.members.length}`;
  return {newest, state: bad.length ? ["span", `! ${bad.join("; ")}`, {class: "warn"}]
    : copies.length < status.members.length ? good : ["span", `✓ ${good}`, {class: "good"}]};
}

function showDatabases() {
  const list = [...status.databases].sort((a, b) => a.name < b.name ? -1 : 1);
  const all = status.database_summary;
  const some = all.listed < all.total ? `: ${count(all.open)} open, ${count(all.sick)} sick. ` +
    "Here are the sick ones and the busiest" : "";
  put($("databases-title"),
    all.total > 1 ? `${count(all.total)} databases, ${bytes(all.size_bytes)}${some}` : "Databases");
  table($("database-rows"), list.length ? list.map(d => {
    const {newest, state} = whereabouts(d);
    return [[d.name], [bytes(d.size_bytes)], [count(newest)], [state]];
  }) : [[[all.total ? "none is in use" : "none yet"], ["–"], ["–"], ["–"]]]);
}

/* ---- Curves --------------------------------------------------------------------------------- */

function svg(tag, attributes, text) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  if (text) made.textContent = text;
  return made;
}

/* From 0 to the next even number of one digit and zeros: its half is a whole one. */
function evenScale(values) {
  const max = Math.max(2, ...values);
  const power = 10 ** Math.floor(Math.log10(max));
  let top = Math.ceil(max / power) * power;
  if (top % 2) top++;
  return {ticks: [0, top / 2, top], at: v => v / top, text: count};
}

/* Powers of ten: a commit takes a millisecond, or waits out an election. */
function powerScale(values) {
  const low = Math.floor(Math.log10(Math.max(0.01, Math.min(1, ...values))));
  const high = Math.max(low + 2, Math.ceil(Math.log10(Math.max(1, ...values))));
  const ticks = Array.from({length: high - low + 1}, (_, i) => 10 ** (low + i));
  return {ticks, at: v => Math.max(0, (Math.log10(v) - low) / (high - low)),
    text: ms => ms >= 1000 ? `${ms / 1000} s` : `${+ms.toFixed(2)} ms`};
}

/* A gap where nothing is known. A single value is a dot. */
function path(values, x, y) {
  let d = "", pen = false;
  values.forEach((v, i) => {
    if (v !== null) d += `${pen ? "L" : "M"}${x(i).toFixed(1)} ${y(v).toFixed(1)}${pen ? "" : "h1"}`;
    pen = v !== null;
  });
  return d;
}

/* Where another node began to lead. */
function changes(x, top, bottom) {
  const parts = [];
  let before = 0, free = Infinity; // the next name would end there
  const found = [];
  past.leader.forEach((id, i) => {
    if (id && before && id !== before) found.push([i, id]);
    before = id || before;
  });
  for (const [i, id] of found.reverse()) {
    parts.push(svg("line", {class: "event", x1: x(i), x2: x(i), y1: top, y2: bottom}));
    if (x(i) < free) {
      parts.push(svg("text", {x: x(i) - 4, y: top + 10, "text-anchor": "end"}, `node ${id} leads`));
      free = x(i) - 90;
    }
  }
  return parts;
}

function draw(figure, curves, scaleOf, name) {
  const image = figure.querySelector("svg");
  const scale = scaleOf(curves.flat().filter(v => v !== null));
  const width = image.clientWidth, height = image.clientHeight;
  const left = 52, right = width - 8, top = 8, bottom = height - 22;
  const x = i => right - (past.leader.length - 1 - i) * (right - left) / (SECONDS - 1);
  const y = v => bottom - scale.at(v) * (bottom - top);
  const parts = scale.ticks.flatMap(v => [
    svg("line", {class: "grid", x1: left, x2: right, y1: y(v), y2: y(v)}),
    svg("text", {x: left - 6, y: y(v) + 4, "text-anchor": "end"}, scale.text(v))]);
  for (let minutes = 0; minutes <= 4; minutes += width < 400 ? 2 : 1) {
    parts.push(svg("text", {x: right - minutes * 60 * (right - left) / (SECONDS - 1), y: height - 4,
      "text-anchor": minutes ? "middle" : "end"}, minutes ? `−${minutes} min` : "now"));
  }
  parts.push(...changes(x, top, bottom));
  curves.forEach((values, i) =>
    parts.push(svg("path", {class: i ? "curve second" : "curve", d: path(values, x, y)})));
  image.setAttribute("viewBox", `0 0 ${width} ${height}`);
  image.setAttribute("aria-label", `${name}, the last five minutes`);
  image.replaceChildren(...parts);
}

function showCurves() {
  const last = list => list.at(-1) ?? null;
  const commits = last(past.commits);
  put($("commits").querySelector(".value"), commits === null ? "–" : count(Math.round(commits)));
  put($("latency").querySelector(".value"), milliseconds(last(past.mean)));
  const wrote = past.mean.some(v => v !== null);
  put($("latency-whose"), wrote
    ? `mean (line) and slowest (dashed, now ${milliseconds(last(past.slowest))}) of this node’s clients`
    : "no client of this node wrote in these minutes; see the other nodes’ pages");
  draw($("commits"), [past.commits], evenScale, "Commits a second");
  draw($("latency"), [past.mean, past.slowest], powerScale, "Time of a commit");
}

/* ---- The three states of the page ----------------------------------------------------------- */

function showCluster() {
  $("login").hidden = true;
  $("cluster").hidden = $("pause").hidden = false;
  $("forget").hidden = !token;
  document.body.classList.remove("stale");
  put($("place"), ["b", status.cluster], ["small", `from node ${status.node_id}`]);
  put($("clock"), `live, ${time(new Date())}`);
  put($("version"), `Flotilla ${status.version}`);
  showSummary();
  showProblems();
  showNodes();
  showDatabases();
  showCurves();
  announce();
}

/* It may be the network, too; the other nodes' pages tell more. */
function showSilence() {
  const seconds = Math.round((Date.now() - silentSince) / 1000);
  const others = status ? status.members.filter(m => !m.self && m.http) : [];
  document.body.classList.add("stale");
  put($("clock"), "not live");
  headline(status ? `Node ${status.node_id} does not answer` : "This node does not answer",
    `Since ${time(silentSince)}, ${many(seconds, "second")} ago. This page goes on asking.` +
    (status ? " Below is what the node said last." : ""));
  $("wrong").hidden = false;
  $("wrong").classList.add("serious");
  each($("problems"), "li", [null], item => put(item,
    ["b", "✕"], ["strong", "start it, or look into its log"],
    ...(others.length ? [["span", "meanwhile, look at the page of another node:"]] : []),
    ...others.map(m => ["a", `node ${m.id}, ${m.http}`, {href: pageOf(m)}])));
  put($("news"), `${$("headline").textContent}.`);
}

function showRefusal({code, message}) {
  const wants = code.startsWith("token_") || code === "role_too_low";
  $("cluster").hidden = $("wrong").hidden = $("pause").hidden = true;
  headline(wants ? "This cluster asks for a token" : "This node refuses to answer", wants ? "" : message);
  if (code === "not_encrypted") {
    put($("detail"), `${message}: `, ["a", `https://${location.host}/`, {href: `https://${location.host}/`}]);
  }
  if (wants && $("login").hidden) {
    $("login").hidden = false;
    $("token").focus();
  }
  put($("token-error"), token ? message : "");
  put($("clock"), "");
  put($("news"), `${$("headline").textContent}.`);
}

/* ---- What the reader does ------------------------------------------------------------------- */

function keepToken(text) {
  token = text;
  try {
    sessionStorage.setItem("token", text);
  } catch {
    // see above
  }
}

$("login").addEventListener("submit", event => {
  event.preventDefault();
  const text = $("token").value.trim();
  if (/^[\w.-]+$/.test(text)) {
    keepToken(text);
    $("token").value = "";
    round();
  } else {
    put($("token-error"), "That is no token: it has letters, digits, dots, - and _.");
  }
});

$("forget").addEventListener("click", () => {
  keepToken("");
  location.reload();
});

$("pause").addEventListener("click", () => {
  paused = !paused;
  put($("pause"), paused ? "Go on" : "Pause");
  put($("clock"), paused ? `paused, ${time(new Date())}` : "live");
});

addEventListener("resize", () => status && showCurves());
live();
