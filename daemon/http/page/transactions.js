/* Finds a mistake: a database's transactions, their rows, and the command that undoes one. The node reads its
 * history for this, so the page asks only when the reader does. */
import {$, command, count, moment, prose, put} from "./text.js";

const TRANSACTIONS = 20; // for each request of the reader
const TABLES = 16; // that "flotilla undo" takes
const ROWS = 50; // of one table
const LETTERS = 200; // of one value
const LINE_MAX = 16 << 20;
const WINDOW_MAX = 20480; // transactions
const LIMIT_MS = 60000; // the node has to count every changed row

let search = null; // what is shown; its `to` is the newest transaction that has not been searched yet

/* ---- Asking ------------------------------------------------------------------------------- */

/* Or 2.0 would look like the integer 2. */
const keepReal = (_, v, context) => typeof v === "number" && /[.e]/i.test(context?.source ?? "") ? {real: context.source} : v;

/* The events after `from`, up to `to`. */
async function* stream(s, query, signal = s.signal) {
  const answer = await s.request(`${s.path}/changes?${new URLSearchParams(query)}`, signal, {"X-Flotilla-Confirm-End": "yes"});
  let rest = "", last = null;
  // In pieces: the node cuts the connection after an error's line, and text() would lose that line.
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  try {
    for (let piece; !(piece = await reader.read()).done;) {
      const lines = piece.value.split("\n");
      lines[0] = rest + lines[0];
      rest = lines.pop();
      if (rest.length > LINE_MAX) throw new Error("a row is too large for this page; use “flotilla changes”");
      for (last of lines.map(line => JSON.parse(line, keepReal))) {
        if (last.error) throw Object.assign(new Error(), last.error);
        yield last;
      }
    }
  } finally {
    reader.cancel().catch(() => {});
  }
  // A proxy can end the body of a stream that was cut.
  if (!last || last.more || Number(last.txid) < query.to) throw new Error("the answer ended early");
}

const firstOf = e => Number(e.first_txid ?? e.txid);

/* One transaction's changes of a table, up to the first for which isEnough(changes so far, next) is true. */
async function askChanges(s, e, table, isEnough, signal) {
  const changes = [];
  for await (const part of stream(s, {from: firstOf(e) - 1, to: e.txid, ...table && {table}}, signal)) {
    for (const change of part.changes.filter(c => c.table === table)) {
      if (isEnough(changes, change)) return changes;
      changes.push(change);
    }
  }
  return changes;
}

/* The newest n in a window. Each lists all its tables, because an undo concerns them all. */
async function askWindow(s, from, n) {
  const summaries = query => Array.fromAsync(stream(s, {summary: 1, ...query}));
  let found = await summaries({from, to: s.to, ...s.table && {table: s.table}});
  s.hasTable ||= !found.some(e => e.unknown_tables?.length);
  found = found.filter(e => !s.table || e.tables.length).slice(-n);
  if (s.table && found.length) {
    const wanted = new Set(found.map(e => e.txid));
    found = (await summaries({from: firstOf(found[0]) - 1, to: found.at(-1).txid})).filter(e => wanted.has(e.txid));
  }
  for (const e of found) {
    for (const t of e.tables.filter(t => t.schema && hasRows(t))) { // a new index does not hinder "undo --table"
      t.keepsShape = (await askChanges(s, e, t.table, (_, c) => c.op !== "schema")).every(c => c.type === "index");
    }
  }
  return found.reverse();
}

/* The stream only runs forwards, so this goes back in growing windows. The node gets what its own history lacks
 * from the others. If that fails, as after an expiry or without a majority, its own history says what there is. */
async function askOlder(s, found) {
  for (let size = TRANSACTIONS; found.length < TRANSACTIONS && s.to > 0; size = Math.min(4 * size, WINDOW_MAX)) {
    let from = Math.max(s.to - size, 0);
    const ask = () => askWindow(s, from, TRANSACTIONS - found.length);
    found.push(...await ask().catch(error => {
      if (!isLacking(error)) throw error;
      const own = s.stretches.findLast(stretch => stretch.from.txid < s.to);
      s.hasGap ||= own?.to.txid < s.to;
      s.to = Math.min(s.to, own?.to.txid ?? 0);
      from = Math.max(s.to - size, own?.from.txid ?? 0);
      return s.to > from ? ask() : [];
    }));
    s.to = found.length < TRANSACTIONS ? from : firstOf(found.at(-1)) - 1;
  }
}

const isLacking = error => ["gone", "not_yet", "no_leader", "before_token"].includes(error.code);

async function begin(s) {
  const history = await (await s.request(`${s.path}/history?${new URLSearchParams({count: 1, ...s.at && {at: s.at}})}`, s.signal)).json();
  s.file = history.file;
  s.stretches = history.stretches.slice(history.stretches.findLastIndex(stretch => stretch.dropped_at) + 1);
  if (s.at && history.stretches.some(stretch => stretch.dropped_at > history.at.time)) throw new Error("that moment is in an earlier database of this name");
  const [newest] = s.at ? [history.at] : await Array.fromAsync(stream(s, {summary: 1, from: "now", to: "now"})).catch(error => {
    if (!isLacking(error)) throw error;
    return [s.stretches.at(-1)?.to];
  });
  s.to = Number(newest?.txid ?? 0);
}

/* ---- Showing ------------------------------------------------------------------------------ */

const hasRows = t => t.created || t.updated || t.deleted;

/* A terminal would act on control characters, and a clipboard may change odd spaces. */
const shellWord = text => /^[\w./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`
  .replace(/(?! )[\p{C}\p{Z}]/gu, c => `'$'${encodeURIComponent(c).replaceAll("%", "\\x")}''`);

/* The tables whose rows can be undone. Undo wants the name of a full-text table, not those of its parts. */
function undoable(tables) {
  const indexes = tables.map(t => t.table.match(/^(.+)_(docsize|segdir|idx)$/s)?.[1]);
  const ownerOf = ({table}) => indexes.find(name => name && name === table.match(/^(.+)_(data|idx|content|docsize|config|segments|segdir|stat)$/s)?.[1]) ?? table;
  const altered = tables.filter(t => t.schema && !t.keepsShape).map(ownerOf);
  return [...new Set(tables.filter(hasRows).map(ownerOf))].filter(name => !altered.includes(name));
}

function undoPart(s, e) {
  if (e.first_txid) return ["small", "No undo: an older release committed these transactions together."];
  const tables = e.tables.filter(t => !/^sqlite_/i.test(t.table));
  const chosen = tables.some(t => t.schema) ? undoable(tables).slice(0, TABLES) : null;
  if (!tables.length) return "";
  if (chosen?.length === 0) return ["small", "No undo: it changed the schema, and no rows of other tables."];
  const words = [`./${s.file}`, e.txid, ...(chosen ?? []).flatMap(name => ["--table", name]), "--dir", s.site?.dir ?? "DIR"];
  const where = s.site?.dir ? `on the machine of node ${s.site.node}` : "on a node’s machine, with its directory as DIR";
  return command({label: `To undo ${chosen ? "only the rows of these tables (the schema stays changed, so not for a migration)" : "it"}, ${where}`,
    command: `flotilla undo ${words.map(shellWord).join(" ")}`});
}

/* As in SQL, so that 'NULL' differs from NULL. An object is what JSON cannot hold, such as a blob. */
function valueText(v) {
  const text = typeof v === "string" ? `'${v}'` : v?.blob !== undefined ? `x'${v.blob}'` : v?.text ? `CAST(x'${v.text}' AS TEXT)`
    : `${v?.integer ?? v?.real ?? v ?? "NULL"}`;
  return text.length > LETTERS ? `${text.slice(0, LETTERS)}…` : text;
}

function rowsParts(t, changes) {
  const rows = changes.filter(c => c.op !== "schema"), columns = Object.keys(rows[0]?.after ?? rows[0]?.before ?? {});
  const cell = (c, name) => {
    const [before, after] = [c.before?.[name], c.after?.[name]];
    return c.op === "u" && JSON.stringify(before) !== JSON.stringify(after)
      ? [["del", valueText(before)], " → ", ["ins", valueText(after)]] : valueText(c.op === "d" ? before : after);
  };
  const line = c => ["tr", [["th", {c: "created", u: "updated", d: "deleted"}[c.op]], ...columns.map(name => ["td", cell(c, name)])]];
  const more = t.created + t.updated + t.deleted + t.schema - changes.length;
  return [
    ...changes.filter(c => c.op === "schema").map(c => ["pre", [`${c.type} ${c.name}: `, ["del", c.before ?? ""], " → ", ["ins", c.after ?? "dropped"]]]),
    ["table", rows.length ? [["thead", [["tr", ["", ...columns].map(name => ["th", name])]]], ["tbody", rows.map(line)]] : []],
    ["small", more > 0 ? `and ${count(more)} more, which “flotilla changes” lists` : ""]];
}

function tablePart(s, e, t) {
  const rows = ["created", "updated", "deleted"].filter(how => t[how]).map(how => `${count(t[how])} ${how}`);
  const details = document.createElement("details");
  put(details, ["summary", [["b", t.table || "the database"], `: ${[...(t.schema ? ["schema changed"] : []), ...rows].join(", ")}`]], ["div", ""]);
  details.addEventListener("toggle", async () => {
    if (!details.open) return;
    put(details.lastChild, "Asking this node …");
    put(details.lastChild, ...await askChanges(s, e, t.table, changes => changes.length === ROWS, AbortSignal.timeout(LIMIT_MS))
      .then(changes => rowsParts(t, changes), error => [explain(error)]));
  });
  return details;
}

function eventItem(s, e) {
  const item = document.createElement("li"), isWanted = t => t.table.toLowerCase() === s.table.toLowerCase();
  const shown = e.tables.filter((t, i) => i < TABLES || isWanted(t));
  put(item, ["p", [["b", e.first_txid ? `${e.first_txid}–${e.txid}` : e.txid],
    ...[e.time && moment(new Date(e.time)), e.by && `by ${e.by}`, e.label && `label: ${e.label}`].filter(Boolean).map(text => ["small", text])]],
    ["div", shown.length ? [["small", e.tables.length > shown.length ? `and ${count(e.tables.length - shown.length)} more` : ""]] : "no row changed"],
    undoPart(s, e));
  item.children[1].prepend(...shown.map(t => tablePart(s, e, t)));
  return item;
}

function explain(error) {
  if (error.code === "role_too_low") return "This needs a token that may read the database: flotilla token read NAME";
  if (["AbortError", "TimeoutError"].includes(error.name)) return "The node needs more than a minute for this. “flotilla history” and “flotilla changes” wait longer.";
  return `The transactions cannot be listed: ${error.message}`;
}

/* ---- What the reader does ----------------------------------------------------------------- */

/* What was found before an error is shown too, and the next call goes on from there. */
export async function showOlder() {
  const s = search, found = [];
  let note;
  if ($("older").ariaDisabled === "true") return;
  $("older").ariaDisabled = true; // a disabled button would lose the focus
  s.signal = AbortSignal.any([s.end.signal, AbortSignal.timeout(LIMIT_MS)]);
  put($("transactions-note"), "Asking this node …");
  try {
    if (s.to === undefined) await begin(s);
    await askOlder(s, found);
  } catch (error) {
    note = explain(error);
  }
  if (search !== s) return;
  $("transaction-rows").append(...found.map(e => eventItem(s, e)));
  const what = `${$("transaction-rows").children.length ? "older " : ""}transactions of ${s.name}${s.table ? ` that changed ${s.table}` : ""}`;
  if (s.hasTable === false && !s.to) note ??= `${s.name} has no table ${s.table}. Beyond A to Z, the case matters.`;
  note ??= s.to ? `Searched back to transaction ${s.to + 1}.` : `The history shows no ${what}.`;
  put($("transactions-note"), ...prose(`${note}${s.hasGap ? " Some transactions are missing from it." : ""}`));
  $("older").hidden = !s.to;
  $("older").ariaDisabled = false;
}

export function forgetTransactions() {
  search?.end.abort();
  search = null;
  $("transaction-rows").replaceChildren();
  put($("transactions-note"));
  $("older").hidden = true;
  $("older").ariaDisabled = false;
}

/* request(path, signal, headers) gives the node's answer, or throws its refusal. site: {node, dir}, if the token may know. */
export function showTransactions(request, site) {
  const name = $("chosen").value;
  forgetTransactions();
  search = {request, site, name, path: `_db/${encodeURIComponent(name)}`, table: $("table").value,
    at: $("until").value && new Date($("until").value).toISOString(), end: new AbortController()};
  return showOlder();
}
