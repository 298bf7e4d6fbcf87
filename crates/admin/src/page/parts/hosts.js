// The table of hosts.

import { h } from "../dom.js";
import { distance, latency, perSecond, percent } from "../format.js";
import { hostLink, link } from "../place.js";
import { code, commas, counted, empty, mark, pages, rowGroup, small, titleBar, when } from "./common.js";
import { moreHosts } from "./problems.js";

/** @type {[State, string][]} */
const GROUPS = [
  ["fails", "Failing"],
  ["degraded", "Degraded"],
  ["works", "Working"],
];

const ORDERS = { "": "State", host: "Name", requests: "Requests", errors: "Errors" };

const COLUMNS = [
  { title: "Host", style: "host", sort: "host", order: "ascending" },
  { title: "Clients see", style: "sees" },
  { title: "Since", style: "since" },
  { title: "Endpoints", style: "number" },
  { title: "Requests", style: "number", sort: "requests", order: "descending" },
  { title: "Errors", style: "number", sort: "errors", order: "descending" },
];

/** @type {(answer: Answers["verdicts"], place: Place) => Element} */
export function hostTable({ hosts, counts, rows }, place) {
  const { query } = place;
  const broken = counts.fails + counts.degraded;
  const pressed = String(Boolean(query.broken));
  const filter = h(
    "button",
    { type: "button", class: "switch", "data-do": "broken", "aria-pressed": pressed },
    counted("Broken only", broken),
  );
  /** @param {[State, string]} group */
  const group = ([state, title]) =>
    rowGroup(
      [counted(title, counts[state]), h("a", { class: "by-name", href: sortLink(query, "host") }, "Sort by name")],
      sortableHeads(query, state),
      hosts.filter((host) => host.state === state).map(hostRow),
    );
  const sorted = () => [h("thead", {}, h("tr", {}, sortableHeads(query))), h("tbody", {}, hosts.map(hostRow))];
  const title = counted(listTitle(query), broken + counts.works);
  return h(
    "section",
    { id: "hosts" },
    titleBar(title, (broken > 0 || query.broken) && filter),
    rows > 1 && sortBar(query),
    rows > 0 ? h("table", {}, query.sort ? sorted() : GROUPS.map(group)) : noHosts(query),
    pages(place, rows),
  );
}

/** @param {Place["query"]} query */
function listTitle({ cause, serial }) {
  if (serial) return `Hosts with certificate ${serial}`;
  return cause ? `Hosts with ${cause}` : "Hosts";
}

/**
 * A phone does not show the columns whose heads sort the table.
 * @param {Place["query"]} query
 */
function sortBar(query) {
  const links = Object.entries(ORDERS).map(([sort, title]) =>
    h("a", { href: link("", { ...query, offset: 0, sort }), "aria-current": sort === (query.sort ?? "") }, title),
  );
  return h("nav", { class: "kinds orders", "aria-label": "Sort by" }, h("span", {}, "Sort by"), links);
}

/** @param {Place["query"]} query */
function noHosts({ q, broken, cause, serial }) {
  if (q) return empty(`No host matches “${q}”.`);
  if (cause) return empty("No hosts have this problem right now.");
  if (broken) return empty("No broken hosts.");
  if (serial) return empty("No host gets this certificate any more.");
  const fields = ["ingressClassName", "parentRefs", "--watch-namespace"].map(code);
  return empty("No site, Ingress or route belongs to this gateway. In a cluster, check ", commas(fields), ".");
}

/** @type {(query: Place["query"], sort: string) => string} */
const sortLink = (query, sort) => link("", { ...query, offset: 0, sort: sort !== query.sort && sort });

/** @type {(query: Place["query"], state?: State) => Element[]} */
function sortableHeads(query, state) {
  return COLUMNS.map(({ title, style, sort, order }) => {
    if (style === "since" && state === "works") return h("td", { class: style });
    const isSorted = sort === query.sort;
    const label = sort ? h("a", { href: sortLink(query, sort) }, title) : title;
    return h("th", { scope: "col", class: style, "aria-sort": isSorted && order }, label);
  });
}

/** @param {Verdict} host */
function hostRow(host) {
  const { since, error_rate: errors } = host;
  const { ready, all } = host.endpoints;
  const summary = [
    clientsSee(host),
    since && distance(since),
    perSecond(host.rate),
    errors > 0 && `${percent(errors)} errors`,
  ];
  const name = h(
    "div",
    {},
    h("a", { href: hostLink(host.host), "data-row": true }, host.host === "*" ? "* (any host)" : host.host),
    moreHosts(host.cause, host.more),
    accessTag(host),
    host.configuration_errors > 0 && h("small", { class: "tag bad" }, "configuration error"),
    host.message && h("p", {}, host.message),
    h("p", { class: "phone" }, commas(summary)),
  );
  const shortage = ready > 0 ? "warn" : "bad";
  return h(
    "tr",
    { class: host.state },
    h("th", { scope: "row", class: "host" }, h("div", { class: "marked" }, mark(host.state), name)),
    h("td", { class: "sees" }, clientsSee(host), waiting(host)),
    h("td", { class: "since" }, since && [when(since), small(distance(since))]),
    h("td", { class: `number ${ready < all ? shortage : ""}` }, `${ready} of ${all}`),
    h("td", { class: "number traffic" }, minuteBars(host.minutes), h("span", {}, perSecond(host.rate))),
    h("td", { class: `number ${errors > 0.01 ? "bad" : ""}` }, percent(errors)),
  );
}

/** @param {Verdict} host */
function waiting({ abandoned_rate: abandoned, latency_ms: milliseconds }) {
  if (abandoned >= 0.01) return h("div", {}, small(`${percent(abandoned)} give up`));
  return milliseconds !== null && h("div", {}, small(`Latency ${latency(milliseconds)}`));
}

/** @param {Verdict} host */
function accessTag({ access, access_variants: variants }) {
  const text =
    variants.length > 1
      ? `access by route: ${variants.map((variant) => variant ?? "open").join("; ")}`
      : [h("span", { class: "unseen" }, "Access: "), access];
  return access && h("small", { class: "tag" }, text);
}

/** @param {Verdict} host */
function clientsSee({ state, symptom, expires, soon }) {
  return state === "works" && expires ? ["Valid, ", h("span", { class: soon && "warn" }, distance(expires))] : symptom;
}

/**
 * One bar for each minute, with its errors in red.
 * @param {Verdict["minutes"]} minutes
 */
function minuteBars(minutes) {
  const most = Math.max(1, ...minutes.map(([attempts]) => attempts));
  /** @type {(count: number, index: number) => string} */
  const bar = (count, index) => (count > 0 ? `M${index * 4} 16h3v-${Math.ceil((count / most) * 16)}h-3z` : "");
  return h(
    "svg",
    { class: "minutes", viewBox: "0 0 59 16", "aria-hidden": true },
    h("path", { d: minutes.map(([attempts], index) => bar(attempts, index)).join("") }),
    h("path", { d: minutes.map(([, errors], index) => bar(errors, index)).join(""), class: "bad" }),
  );
}
