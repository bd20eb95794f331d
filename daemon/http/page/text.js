/* Formats values and writes them into the page.
 *
 * All that comes from the network is shown as text, never as HTML. What has not changed is not
 * written again, so that the focus and the reader's selection stay. */
export const $ = id => document.getElementById(id);

/* ---- Words -------------------------------------------------------------------------------- */

export function bytes(n) {
  const units = ["bytes", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let i = 0;
  for (; n >= 1024 && i < units.length - 1; i++) n /= 1024;
  return `${i > 0 && n < 10 ? n.toFixed(1) : Math.round(n)} ${units[i]}`;
}

export function milliseconds(ms) {
  if (ms === null) return "–";
  return ms >= 1000 ? `${(ms / 1000).toFixed(1)} s` : `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;
}

export const count = n => n.toLocaleString("en");
export const time = date => date.toLocaleTimeString("en-GB", {timeStyle: "long"});
const day = date => date.toLocaleDateString("en-GB", {day: "numeric", month: "short"});
const isToday = date => date.toDateString() === new Date().toDateString();
export const moment = date => isToday(date) ? time(date) : `${day(date)} ${time(date)}`;

/* ---- Writing ------------------------------------------------------------------------------ */

const written = new WeakMap();

/* A part is text, or [tag, text or a list of parts, attributes]. */
function make(part) {
  if (!Array.isArray(part)) return String(part);
  const made = document.createElement(part[0]);
  made.append(...(Array.isArray(part[1]) ? part[1] : [part[1]]).map(make));
  for (const [name, value] of Object.entries(part[2] || {})) made.setAttribute(name, value);
  return made;
}

export function put(element, ...parts) {
  const key = JSON.stringify(parts);
  if (written.get(element) === key) return;
  written.set(element, key);
  element.replaceChildren(...parts.map(make));
}

export const whole = text => ["span", text, {class: "whole"}];

/* The parts of a text, with each word on one line that may be an address or an option. Paths may break. */
export const prose = text => text.split(/(\s+)/).map(word =>
  /^-|\w[.:-]\w|::/.test(word) && !/^'?\//.test(word) ? whole(word) : word);

export const command = ({label, command}) => ["div", [
  ["small", prose(`${label}:`)], ["button", "Copy", {type: "button"}], ["code", prose(command)]], {class: "command"}];

/* As many children as there are values, each written by write(child, value). */
export function each(parent, tag, values, write) {
  while (parent.children.length > values.length) parent.lastElementChild.remove();
  while (parent.children.length < values.length) parent.append(document.createElement(tag));
  values.forEach((value, i) => write(parent.children[i], value));
}

/* rows: lists of cells, a cell: a list of parts. The columns are as their headings are. */
export function table(body, rows) {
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
