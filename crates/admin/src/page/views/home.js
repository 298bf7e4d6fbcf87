// The first view: what fails, since when and why. It also shows the results of a search, and explains a pasted URL.

import { Rejection, read, rejection } from "../api.js";
import { h } from "../dom.js";
import { distance } from "../format.js";
import { certificateTable } from "../parts/certificates.js";
import { changeList } from "../parts/changes.js";
import { charts } from "../parts/charts.js";
import { ROWS, TONES, columns, counted, hostName, section, titleBar } from "../parts/common.js";
import { explain } from "../parts/explain.js";
import { hostTable } from "../parts/hosts.js";
import { portTable } from "../parts/ports.js";
import { diagnosticArticle, problemArticle } from "../parts/problems.js";
import { hostLink, link } from "../place.js";
import { LOOKS_LIKE_URL } from "../search.js";

const RESULTS = 20;
const SERVICES = 10;
const LOOKS_LIKE_NAME = /^(\*\.)?[\w-]+(\.[\w-]+)+$/;

/** @type {(place: Place, overview: Overview) => Promise<Child>} */
export async function home(place, overview) {
  const { q } = place.query;
  if (q) {
    const results = await (LOOKS_LIKE_URL.test(q) ? explainUrl(q, place.query) : search(place));
    return [h("div", { class: "lead found" }, sentence(overview)), results];
  }
  const { newest, changes, expiring } = overview;
  const latest = newest?.since && [
    "Newest: ",
    hostName(newest.host),
    `, ${distance(newest.since)} ago. `,
    newest.message,
  ];
  return [
    h("div", { class: "lead" }, sentence(overview), latest && h("p", {}, latest)),
    charts(overview.traffic),
    columns(await hosts(place), [
      excerpt("Changes", "changes", changeList(changes)),
      expiring.length > 0 && excerpt("Next certificates to expire", "certificates", expiringList(expiring)),
    ]),
  ];
}

/** @param {Overview} overview */
function sentence({ sentence: clauses, newest }) {
  /** @type {Record<string, string | null>} */
  const targets = { hosts: link(""), broken: link("", { broken: true }), newest: newest && hostLink(newest.host) };
  const parts = clauses.map(({ text, state, topic }, index) => [
    index > 0 && (index === clauses.length - 1 ? " and " : ", "),
    h("a", { href: targets[topic] ?? link(topic), class: TONES[state] }, text),
  ]);
  return h("h1", { class: "state" }, parts, ".");
}

/** @param {Place} place */
async function hosts(place) {
  const { q, cause, serial, sort } = place.query;
  const answer = await read("verdicts", { ...place.query, group: !q && !cause && !serial && !sort, limit: ROWS });
  const { services, more_services: more } = answer;
  const title = counted("TCP and UDP services", services.length + more);
  const relayed = services.length > 0 && excerpt(title, "ports", portTable(services.slice(0, SERVICES)), q);
  // A broken service must not stand below a hundred hosts that work.
  const isUrgent = services.some(({ state }) => state !== "works");
  return [
    h("div", {}, isUrgent && relayed),
    (answer.rows > 0 || !relayed) && hostTable(answer, place),
    !isUrgent && relayed,
  ];
}

/** @type {(title: Child, view: string, list: Child, q?: string) => Element} */
function excerpt(title, view, list, q) {
  const all = h("a", { href: link(view, { q }), "aria-label": `All ${view}` }, "All");
  return h("section", {}, titleBar(title, all), list);
}

/** @param {Overview["expiring"]} expiring */
function expiringList(expiring) {
  const items = expiring.map(({ host, expires, soon }) =>
    h("li", {}, hostName(host), h("span", { class: soon && "warn" }, distance(expires))),
  );
  return h("ol", { class: "next" }, items);
}

/** @type {(url: string, query: Place["query"]) => Promise<Child>} */
async function explainUrl(url, { client, method }) {
  const { host, content } = await explain(url, { client, method });
  const details = host && h("a", { href: hostLink(host, { url, client, method }), "data-row": true }, `Open ${host}`);
  return h("section", {}, titleBar("What happens to this URL", details), content);
}

/** Says which certificate a name has, or why it has none. */
async function certificateOf(name = "") {
  const status = LOOKS_LIKE_NAME.test(name) && (await read("issuance", { name }).catch(rejection));
  if (!status || status instanceof Rejection) return false;
  return section(`${status.served ? "Certificate" : "No certificate"} for ${name}`, h("p", {}, status.message));
}

/** @param {Place} place */
async function search(place) {
  const query = { q: place.query.q, limit: RESULTS };
  const [table, certificate, { problems, diagnostics, more }, { certificates, rows }, { changes }] = await Promise.all([
    hosts(place),
    certificateOf(query.q),
    read("problems", query),
    read("expiry", query),
    read("changes", query),
  ]);
  const articles = [...problems.map(problemArticle), ...diagnostics.map(diagnosticArticle)];
  return [
    table,
    certificate,
    articles.length > 0 && excerpt(counted("Problems", articles.length + more), "problems", articles, query.q),
    rows > 0 && excerpt(counted("Certificates", rows), "certificates", certificateTable(certificates), query.q),
    changes.length > 0 && excerpt("Changes", "changes", changeList(changes, { full: true }), query.q),
  ];
}
