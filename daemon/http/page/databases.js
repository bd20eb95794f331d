/* The table of databases. The node searches, sorts and pages, because it may have 400,000. */
import {$, bytes, count, put, table} from "./text.js";

const NEAR = 64; // entries or transactions

let sort = "state";
let cursors = []; // where each page after the first began, up to the one that is shown
let next = null;

/* Under load a node is always a little behind what this one knows: no reason to warn. */
export const isWell = (health, behind) => health === "healthy" || (health === "lagging" && behind <= NEAR);

export const databasesPath = () =>
  `databases?${new URLSearchParams({search: $("search").value.trim(), sort, after: cursors.at(-1) ?? ""})}`;

function cells(d, members) {
  const newest = [d, ...d.copies].map(c => BigInt(c.txid ?? 0)).reduce((a, b) => a > b ? a : b);
  const behind = c => newest - BigInt(c.txid ?? 0);
  const bad = d.copies.filter(c => c.sick || !isWell(c.health, behind(c))).map(c =>
    c.txid ? `node ${c.node} ${c.sick && c.health !== "desynced" ? "sick" : c.health}, ${count(behind(c))} behind` : `not confirmed on node ${c.node}`);
  const good = `${d.copies.length} of ${members}`;
  const state = bad.length ? ["span", `! ${bad.join("; ")}`, {class: "warn"}]
    : d.copies.length < members ? good : ["span", `✓ ${good}`, {class: "good"}];
  const name = ["button", d.name, {type: "button", title: "Show its last transactions"}];
  return [[name], [bytes(d.size_bytes)], [count(newest)], [state]];
}

export function showDatabases(answer, status) {
  if (answer.path !== databasesPath()) return; // the reader has gone on meanwhile
  const all = status.database_summary, list = answer.databases;
  const nothing = answer.matches ? "no more" : all.total ? "no name contains that" : "none yet";
  put($("databases-title"), all.total > 1 ? `${count(all.total)} databases, ${bytes(all.size_bytes)}` : "Databases",
    all.sick ? `, ${count(all.sick)} sick` : "");
  table($("database-rows"), list.length ? list.map(d => cells(d, status.members.length))
    : [[[nothing], ["–"], ["–"], ["–"]]]);
  next = answer.next;
  $("pages").hidden = !next && !cursors.length;
  $("previous").ariaDisabled = !cursors.length; // a disabled button would lose the focus
  $("next").ariaDisabled = !next;
  put($("range"), list.length
    ? `${count(answer.offset + 1)}–${count(answer.offset + list.length)} of ${count(answer.matches)}` : "");
}

/* Calls refresh() whenever the reader wants other rows. */
export function onBrowse(refresh) {
  const sorters = document.querySelectorAll("#databases thead button");
  const go = to => {
    cursors = to;
    next = null;
    refresh();
  };
  $("search").addEventListener("input", () => go([]));
  $("previous").addEventListener("click", () => go(cursors.slice(0, -1)));
  $("next").addEventListener("click", () => next && go([...cursors, next]));
  for (const button of sorters) {
    button.addEventListener("click", () => {
      sort = sort !== button.value ? button.value : sort[0] === "-" ? sort.slice(1) : `-${sort}`;
      for (const other of sorters) other.parentElement.removeAttribute("aria-sort");
      button.parentElement.ariaSort = sort[0] === "-" ? "descending" : "ascending";
      go([]);
    });
  }
}
