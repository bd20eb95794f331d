/* A database's last transactions, by table. The node reads its history for this, so the page asks only
 * when the reader does. */
import {$, command, count, each, moment, prose, put} from "./text.js";

const TRANSACTIONS = 20;
const TABLES = 10; // for each transaction
const LIMIT_MS = 60000; // the node has to count every changed row

let asking = null; // the AbortController of the last question

const shellWord = text => /^[\w./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;

/* The node gets what its own history lacks from the others. If that fails, as after an expiry or without a
 * majority, its own history says what there is. */
async function askEvents(request, name, signal) {
  const path = `_db/${encodeURIComponent(name)}`;
  const between = async (from, to) => {
    const events = await readEvents(await request(`${path}/changes?summary&from=${from}&to=${to}`, signal));
    // A proxy can end the body of a stream that was cut.
    if (to === "now" ? !events.length : Number(events[0]?.txid ?? from) < Number(to)) throw new Error("the answer ended early");
    return events;
  };
  try {
    const [{txid}] = await between("now", "now");
    return await between(Math.max(txid - TRANSACTIONS, 0), txid);
  } catch (error) {
    if (!["gone", "not_yet", "no_leader"].includes(error.code)) throw error;
  }
  const history = await (await request(`${path}/history?count=${TRANSACTIONS}`, signal)).json();
  const stretch = history.stretches.at(-1);
  const known = history.transactions.filter(t => stretch && Number(t.first_txid) > Number(stretch.from.txid));
  return known.length ? between(known[0].first_txid - 1, known.at(-1).txid) : [];
}

/* Events of the stream of changes, the newest first. */
async function readEvents(answer) {
  // In pieces: the node cuts the connection after an error's line, and text() would lose that line.
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  const events = [];
  for (let rest = "", piece; !(piece = await reader.read()).done;) {
    const lines = (rest + piece.value).split("\n");
    rest = lines.pop();
    for (const event of lines.map(line => JSON.parse(line))) {
      if (event.error) throw Object.assign(new Error(), event.error);
      events.unshift(event);
    }
  }
  return events;
}

function tableLine(t) {
  const rows = ["created", "updated", "deleted"].filter(how => t[how]).map(how => `${count(t[how])} ${how}`);
  const name = t.table || "the database";
  return ["p", [["b", name], `: ${[...(t.schema ? ["schema changed"] : []), ...rows].join(", ")}`]];
}

function undoPart(name, e) {
  if (e.first_txid) return ["small", "No undo: an older release committed these transactions together."];
  if (e.tables.some(t => t.schema)) return ["small", "No undo: it changed the schema."];
  if (!e.tables.length) return "";
  return command({label: "To undo it", command: `flotilla undo ${name[0] === "-" ? "-- " : ""}${shellWord(name)} ${e.txid}`});
}

function eventParts(name, e) {
  const lines = e.tables.slice(0, TABLES).map(tableLine);
  if (e.tables.length > TABLES) lines.push(["small", `and ${count(e.tables.length - TABLES)} more`]);
  return [["p", [e.first_txid ? `${e.first_txid}–${e.txid}` : e.txid, ["small", e.time ? moment(new Date(e.time)) : ""]]],
    ["div", lines.length ? lines : "no row changed"], undoPart(name, e)];
}

function explain(error) {
  if (error.code === "role_too_low") return "This needs a token that may read the database: flotilla token read NAME";
  if (error.name === "AbortError") return "The node needs more than a minute for this. Use “flotilla history”.";
  return `The transactions cannot be listed: ${error.message}`;
}

function show(note, name, events = []) {
  put($("transactions-note"), ...prose(note));
  each($("transaction-rows"), "li", events, (item, e) => put(item, ...eventParts(name, e)));
}

/* request(path, signal) gives the node's answer, or throws its refusal. */
export async function showTransactions(request, name) {
  asking?.abort();
  const mine = asking = new AbortController();
  const timer = setTimeout(() => mine.abort(), LIMIT_MS);
  show("Asking this node …");
  try {
    const events = await askEvents(request, name, mine.signal);
    if (asking !== mine) return;
    show(events.length ? `${name} as of ${moment(new Date())}, the newest first. “flotilla history” lists older ones.`
      : `This node’s history has no transactions of ${name}.`, name, events);
  } catch (error) {
    if (asking === mine) show(explain(error));
  } finally {
    clearTimeout(timer);
  }
}
