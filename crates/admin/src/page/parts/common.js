// Small elements that several views use.

import { h } from "../dom.js";
import { clock, isoDate, now, plural, whole } from "../format.js";
import { hostLink, link } from "../place.js";

/** Long tables have pages instead of a virtual list, so that browser search and screen readers work. */
export const ROWS = 100;

/** CSS classes. */
export const TONES = { fails: "bad", degraded: "warn", works: "" };

const SHAPES = {
  fails: "M4 1h6l3 3v6l-3 3H4l-3-3V4zM4.6 4.6l4.8 4.8M9.4 4.6L4.6 9.4",
  degraded: "M7 1.5l6 11H1zM7 5.5v3.2M7 10.4v.3",
  unchecked: "M4.4 4.6a2.6 2.6 0 1 1 3.8 2.3C7.4 7.3 7 7.8 7 8.8M7 11.6v.3",
  works: "M3.5 7.4l2.4 2.4 4.8-5.2",
};

/**
 * Shape and label repeat what the color says.
 * @param {StepState} state
 */
export function mark(state) {
  const shape = h("path", { d: SHAPES[state] });
  return h("svg", { class: `mark ${state}`, viewBox: "0 0 14 14", role: "img", "aria-label": state }, shape);
}

/** @param {Child[]} text */
export const faint = (...text) => h("p", { class: "faint" }, text);

/** @param {Child[]} text */
export const empty = (...text) => h("p", { class: "empty" }, text);

/** @param {Child[]} text */
export const small = (...text) => h("small", {}, text);

/** @param {string} text */
export const code = (text) => h("code", {}, text);

/** @param {Child[]} items */
export const commas = (items) => items.filter(Boolean).map((item, index) => [index > 0 && ", ", item]);

/** @type {(title: string, count: number) => Child} */
export const counted = (title, count) => [`${title} `, small(whole(count))];

/** @param {string} host */
export const hostName = (host) => h("a", { href: hostLink(host) }, host);

/** @type {(title: Child, ...content: Child[]) => Element} */
export const section = (title, ...content) => h("section", {}, h("h2", {}, title), content);

/** @type {(title: Child, control: Child) => Element} */
export const titleBar = (title, control) => h("div", { class: "bar" }, h("h2", {}, title), control);

/** @type {(wide: Child, narrow: Child) => Element} */
export const columns = (wide, narrow) => h("div", { class: "columns" }, h("div", {}, wide), h("div", {}, narrow));

/**
 * The time of day for today, otherwise the date.
 * @param {Time} time
 */
export function when(time) {
  return h("time", { datetime: time, title: time }, isoDate(time) === isoDate(now) ? clock(time) : isoDate(time));
}

/**
 * Leaves out terms without a value.
 * @param {Record<string, Child>} values
 */
export function facts(values) {
  const known = Object.entries(values).filter(([, value]) => value);
  const items = known.map(([term, value]) => [h("dt", {}, term), h("dd", {}, value)]);
  return h("dl", {}, items);
}

/** @param {Record<string, string>} classes by the title of the column */
export function headCells(classes) {
  return Object.entries(classes).map(([title, name]) => h("th", { scope: "col", class: name }, title));
}

/** @param {Record<string, string>} classes by the title of the column */
export const tableHead = (classes) => h("thead", {}, h("tr", {}, headCells(classes)));

/**
 * Each group repeats the heads of the columns, with its title in place of the first one.
 * @type {(title: Child, heads: Element[], rows: Element[]) => Child}
 */
export function rowGroup(title, heads, rows) {
  const heading = h("th", { scope: "rowgroup" }, title);
  return rows.length > 0 && h("tbody", {}, h("tr", { class: "group" }, heading, heads.slice(1)), rows);
}

/** @type {(place: Place, rows: number) => Child} */
export function pages({ view, query }, rows) {
  const first = Number(query.offset ?? 0);
  /** @type {(text: string, offset: number) => Element} */
  const turn = (text, offset) => h("a", { href: link(view, { ...query, offset }) }, text);
  if (first === 0 && rows <= ROWS) return null;
  if (first >= rows) {
    const last = Math.max(0, Math.ceil(rows / ROWS) - 1) * ROWS;
    const end = h("span", {}, `This list has only ${plural(rows, "row")}.`);
    return h("nav", { class: "pages", "aria-label": "Pages" }, end, turn("Last page", last));
  }
  return h(
    "nav",
    { class: "pages", "aria-label": "Pages" },
    first > 0 && turn("Previous", Math.max(0, first - ROWS)),
    h("span", {}, `Rows ${whole(first + 1)} to ${whole(Math.min(first + ROWS, rows))} of ${whole(rows)}`),
    first + ROWS < rows && turn("Next", first + ROWS),
  );
}
