/* The live page of one node. Each second it asks this node for /status, /events, /databases and what
 * is new in /history, and shows them. It asks no other host. */
import {databasesPath, isWell, onBrowse, showDatabases} from "./databases.js";
import {$, bytes, command, count, each, milliseconds, moment, prose, put, table, time, whole} from "./text.js";
import {forgetTransactions, showOlder, showTransactions} from "./transactions.js";

const SECONDS = 300; // that the curves show
const LIMIT_MS = 5000; // for one answer
const HIDDEN_MS = 5000; // between the questions of a tab that shows only its title
const OLD_MS = 10000; // what is shown is no longer the present
const FEW_EVENTS = 5;

const past = {newest: 0, commits: [], mean: [], slowest: [], leader: []};
let status = null; // the last one
let events = [];
let databases = null;
let heardAt = null; // when they came
let showsAllEvents = false;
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

async function request(path, signal, more) {
  const headers = {Accept: "application/json", ...more};
  if (token) headers.Authorization = `Bearer ${token}`;
  const answer = await fetch(path, {headers, credentials: "omit", cache: "no-store", redirect: "error", signal});
  if (answer.ok) return answer;
  const {error} = await answer.json();
  throw new Refusal(error.code, error.message);
}

const ask = async path => (await request(path, AbortSignal.timeout(LIMIT_MS))).json();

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

async function askDatabases() {
  const path = databasesPath();
  return {path, ...await ask(path)};
}

async function round() {
  const askedWith = token;
  let show = showCluster;
  try {
    const answers = await Promise.all([
      ask("status"), ask("events"), ask(`history?after=${past.newest}`), askDatabases()]);
    status = answers[0];
    events = answers[1].events;
    remember(answers[2]);
    databases = answers[3];
    heardAt = new Date();
  } catch (error) {
    show = () => error instanceof Refusal ? showRefusal(error) : showSilence();
  }
  if (!paused && token === askedWith) show(); // either may have changed meanwhile
}

/* A hidden tab asks, too: its title must stay true. */
async function live() {
  for (let askedAt = 0; ; await new Promise(resolve => setTimeout(resolve, 100))) {
    if (paused || Math.abs(Date.now() - askedAt) < (document.hidden ? HIDDEN_MS : 1000)) continue;
    askedAt = Date.now();
    if (!$("cluster").hidden && askedAt - heardAt > OLD_MS) showOnly("Asking this node …", ""); // it has slept
    await round().catch(error => showOnly("This page has a fault", `Please report it: ${error.stack}`));
  }
}

/* ---- Whether writes work, what is wrong, and what has happened ------------------------------- */

/* tone: "well", "shaky", "failing", "gone", or "" where it is no judgement. */
function headline(text, detail, tone = "", margin = "") {
  const both = margin ? `${text}. ${margin}` : text;
  $("summary").className = tone;
  put($("headline"), text);
  put($("margin"), margin);
  put($("detail"), ...prose(detail));
  document.title = `${{well: "✓ ", shaky: "! ", failing: "✕ ", gone: "✕ "}[tone] ?? ""}${both} – Flotilla`;
  // For those who do not see the page: only what changes seldom.
  const wrong = tone && tone !== "gone" ? status.problems.map(p => p.check) : [];
  put($("news"), `${both}.`, wrong.length ? ` Wrong: ${wrong.join(", ")}.` : "");
}

function showVerdict() {
  const w = status.writes;
  const isSafe = w.may_fail > 0 || w.voters === 1; // a cluster of one is as good as it can be
  const isSick = !status.well || status.programs.some(p => p.problem);
  const tone = w.state.startsWith("fail") ? "failing" : w.state === "work" && isSafe && !isSick ? "well" : "shaky";
  headline(w.headline, w.why, tone, w.margin ?? "");
}

function showProblems(problems) {
  $("wrong").hidden = !problems.length;
  $("wrong").classList.toggle("serious", problems.some(p => p.serious));
  each($("problems"), "li", problems, (item, p) =>
    put(item, ["b", p.serious ? "✕" : "!"], ["strong", prose(`${p.check} ${p.why}`)],
      ...(p.remedy ? [["p", prose(p.remedy)]] : []), ...(p.links ?? []), ...p.commands.map(command)));
}

function eventParts(e) {
  const more = [
    ...(e.count > 1 ? [`${count(e.count)} times since ${moment(new Date(e.first_at))}`] : []),
    ...(e.database ? [`database ${e.database}${e.other_databases ? " and others" : ""}`] : [])];
  return [["time", moment(new Date(e.at)), {datetime: e.at}],
    ["p", [e.text, ...(more.length ? [["small", more.join(", ")]] : [])]]];
}

/* The short list always has the last change of the leader. */
function showEvents(until) {
  const lastLeader = events.find(e => e.kind === "leader");
  const shown = events.filter((e, i) => showsAllEvents || i < FEW_EVENTS || e === lastLeader);
  $("events").hidden = false;
  $("more").hidden = shown.length === events.length;
  put($("events-whose"), `${events.length ? "seen" : "none seen"} by node ${status.node_id} since it ` +
    `started at ${moment(new Date(status.started_at))}${until}`);
  each($("event-rows"), "li", shown, (item, e) => put(item, ...eventParts(e)));
}

/* ---- Nodes ---------------------------------------------------------------------------------- */

const pageOf = m => `${location.protocol}//${m.http}/`;

function nodeState(m, behind) {
  const sick = status.problems.find(p => p.nodes?.[0] === m.id || (["link_down", "rotation_missed"].includes(p.cause) && p.nodes[1] === m.id));
  if (sick) return ["span", `${sick.serious ? "✕" : "!"} ${sick.cause.replaceAll("_", " ")}`, {class: sick.serious ? "bad" : "warn"}];
  if (!m.connected) return ["span", "✕ does not answer", {class: "bad"}];
  if (m.self && !status.ready) return ["span", "! not ready", {class: "warn"}];
  if (m.self && status.disk_low) return ["span", "! disk full", {class: "warn"}];
  if (m.lame_duck) return ["span", "! lame duck", {class: "warn"}];
  if (!isWell(m.health, behind)) return ["span", `! ${m.health}`, {class: "warn"}];
  if (status.problems.some(p => p.check === `node ${m.id}`)) return ["span", "! see above", {class: "warn"}];
  return ["span", "✓ healthy", {class: "good"}];
}

const absence = m => m.last_seen_at ? `since ${moment(new Date(m.last_seen_at))}`
  : `since ${moment(new Date(status.started_at))} or earlier`;

function showNodes() {
  const furthest = Math.max(status.commit_index, ...status.members.map(m => m.applied_index));
  table($("node-rows"), status.members.map(m => [
    [m.self || !m.http ? `${m.id}` : ["a", `${m.id}`, {href: pageOf(m), "aria-label": `Page of node ${m.id}`}],
      ...(m.self ? [["small", "this page"]] : [])],
    [whole(m.http || m.address), ["small", `version ${m.version ?? "unknown"}`]],
    [m.leader ? "leader" : !m.connected ? "–" : m.role === "voter" ? "follower" : m.role],
    m.connected && m.applied_index ? [count(m.leader ? 0 : furthest - m.applied_index), ["small", `at ${count(m.applied_index)}`]] : ["–"],
    [nodeState(m, furthest - m.applied_index),
      ...(m.connected ? [] : [["small", absence(m)]]),
      ...(m.connected && m.free_bytes ? [["small", `${bytes(m.free_bytes)} free`]] : [])],
  ]));
}

/* ---- Programs ------------------------------------------------------------------------------- */

const nodeList = ids => `node${ids.length > 1 ? "s" : ""} ${ids.join(", ")}`;

function programState(p) {
  const text = p.state === "nowhere" ? "runs nowhere" : p.node ? `${p.state} on node ${p.node}` : p.state;
  if (p.problem) return ["span", `✕ ${text}${p.keeps_ending ? ", keeps ending" : ""}`, {class: "bad"}];
  return p.state === "running" ? ["span", `✓ ${text}`, {class: "good"}] : ["span", `! ${text}`, {class: "warn"}];
}

function showPrograms(programs) {
  $("programs").hidden = !programs.length;
  table($("program-rows"), programs.map(p => [
    [p.name],
    [programState(p)],
    [p.state === "unknown" ? "–" : p.standby.length ? nodeList(p.standby) : "no node",
      ...(p.failed.length ? [["small", `has failed on ${nodeList(p.failed)}`, {class: "warn"}]] : [])],
  ]));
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
    : `no client of this node wrote in these minutes${status.members.length > 1 ? "; see the other nodes’ pages" : ""}`);
  draw($("commits"), [past.commits], evenScale, "Commits a second");
  draw($("latency"), [past.mean, past.slowest], powerScale, "Time of a commit");
}

/* ---- Files that are not replicated ---------------------------------------------------------- */

function showLocalFiles({entries, omitted_files: omitted}) {
  const rows = entries.map(e => e.files
    ? [[e.name], [count(e.files) + (e.partial ? "+" : "")], [bytes(e.size_bytes)]]
    : [[e.name], ["unreadable"], []]);
  $("local").hidden = !rows.length;
  table($("local-rows"), omitted ? [...rows, [["and others"], [count(omitted)], []]] : rows);
}

/* ---- The states of the page ----------------------------------------------------------------- */

function showCluster() {
  $("login").hidden = $("ways").hidden = true;
  $("cluster").hidden = $("transactions").hidden = $("pause").hidden = false;
  $("forget").hidden = !token;
  put($("place"), ["b", status.cluster], ["small", `from node ${status.node_id}`]);
  put($("clock"), `live, ${time(heardAt)}`);
  put($("version"), `Flotilla ${status.version}`);
  showVerdict();
  showProblems(status.problems);
  showEvents("");
  showNodes();
  showPrograms(status.programs);
  showDatabases(databases, status);
  showCurves();
  showLocalFiles(status.local_files);
}

/* Nothing of the cluster stays: it may no longer be true. */
function showOnly(...words) {
  $("cluster").hidden = $("wrong").hidden = $("events").hidden = $("pause").hidden = $("ways").hidden = true;
  put($("clock"), "");
  headline(...words);
}

/* It may be the network, too; the other nodes' pages tell more. */
function showSilence() {
  $("cluster").hidden = $("transactions").hidden = $("pause").hidden = $("login").hidden = true;
  put($("clock"), "not live");
  if (!status) {
    showOnly("This node does not answer", "This page keeps trying.", "gone");
    return;
  }
  const links = status.members.filter(m => !m.self && m.http).map(m =>
    ["div", [`node ${m.id}: `, ["a", m.http, {href: pageOf(m), class: "whole"}]]]);
  headline(`Node ${status.node_id} does not answer`,
    `Its last answer came at ${moment(heardAt)}. This page keeps trying.`, "gone",
    "This page cannot tell whether writes work");
  showProblems([
    ...(links.length ? [{check: "ask", why: "another node whether writes work", links, commands: []}] : []),
    {check: `node ${status.node_id}`, why: "is down, hangs, or cannot be reached from here", serious: true,
      remedy: "start it, or check its log", commands: status.commands_if_down}]);
  showEvents(", until it stopped answering");
}

function showWays() {
  const secure = `https://${location.host}/`, port = location.port || 80;
  headline("This cluster requires encryption", "");
  put($("detail"), "Its page is at ", ["a", secure, {href: secure, class: "whole"}]);
  put($("tunnel"), `ssh -N -L '7401:${location.hostname}:${port}' ${location.hostname.replace(/[[\]]/g, "")}`);
  $("ways").hidden = false;
}

function showRefusal({code, message}) {
  const wants = code.startsWith("token_") || code === "role_too_low";
  showOnly(wants ? "This cluster asks for a token" : "This node refuses to answer", wants ? "" : message);
  if (code === "not_encrypted") showWays();
  if (wants && $("login").hidden) {
    $("login").hidden = false;
    $("token").focus();
  }
  if (token) put($("token-error"), message); // else it stays, to say why the last one was not taken
  $("forget").hidden = !token;
  $("transactions").hidden = code !== "token_limited"; // such a token may read databases, but not the status
}

/* ---- What the reader does ------------------------------------------------------------------- */

function keepToken(text) {
  token = text;
  put($("token-error"));
  forgetTransactions(); // the next token may not read them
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
    keepToken("");
    put($("token-error"), "That is not a token: a token has only letters, digits, dots, - and _.");
  }
});

$("forget").addEventListener("click", () => {
  keepToken("");
  location.reload();
});

$("pause").addEventListener("click", () => {
  paused = !paused;
  put($("pause"), paused ? "Resume" : "Pause");
  put($("clock"), paused ? `paused, ${time(new Date())}` : "live");
  document.body.classList.toggle("paused", paused);
  if (paused) document.title = "Paused – Flotilla";
});

$("more").addEventListener("click", () => {
  showsAllEvents = true;
  each($("event-rows"), "li", events, (item, e) => put(item, ...eventParts(e)));
  $("more").hidden = true;
});

/* navigator.clipboard is not there without https. If this fails, too, the command stays selected. */
addEventListener("click", ({target}) => {
  if (!target.matches(".command button")) return;
  getSelection().selectAllChildren(target.nextElementSibling);
  target.textContent = document.execCommand("copy") ? "Copied" : "Selected";
  setTimeout(() => { target.textContent = "Copy"; }, 2000);
});

const showChosen = () => showTransactions(request, status && {node: status.node_id, dir: databases.dir});

$("older").addEventListener("click", showOlder);
$("choose").addEventListener("submit", event => {
  event.preventDefault();
  showChosen();
});

$("database-rows").addEventListener("click", ({target}) => {
  if (!target.matches("button")) return;
  $("chosen").value = target.textContent;
  $("table").value = $("until").value = "";
  $("show").focus();
  showChosen().then(() => $("transactions").scrollIntoView({block: "nearest"}));
});

/* Also while the page is paused. If the request fails, the next round says why. */
onBrowse(() => askDatabases().then(answer => showDatabases(answer, status), () => {}));

addEventListener("resize", () => $("cluster").hidden || showCurves());
live();
