// The views that are one list: ports, problems, certificates, changes and TLS handshakes.

import { read } from "../api.js";
import { h } from "../dom.js";
import { isoDate } from "../format.js";
import { certificateTable, otherTable, weekHistogram } from "../parts/certificates.js";
import { changeList } from "../parts/changes.js";
import { ROWS, columns, empty, faint, pages, section } from "../parts/common.js";
import { countedSince, handshakeTable, negotiatedTable } from "../parts/handshakes.js";
import { portTable } from "../parts/ports.js";
import { diagnosticArticle, problemArticle } from "../parts/problems.js";
import { link } from "../place.js";

const KINDS = {
  "": "All",
  state: "States",
  certificate: "Certificates",
  route: "Routes",
  endpoint: "Endpoints",
  setting: "Settings",
  generation: "Restarts",
};

/** @param {Place} place */
const pageOf = ({ query }) => ({ q: query.q, offset: query.offset, limit: ROWS });

/** @type {(title: string, place: Place) => Element} */
const heading = (title, { query }) => h("h1", {}, query.q ? `${title} that match “${query.q}”` : title);

/** @type {(place: Place) => Promise<Child>} */
export async function portsView(place) {
  const { bind_addresses: addresses, ports, rows } = await read("ports", pageOf(place));
  const bound = addresses.map((address) => (address === "::" ? "all addresses" : address)).join(", ");
  const note = faint(`Ports without their own address listen on ${bound}.`);
  return [heading("Ports", place), h("section", {}, portTable(ports), pages(place, rows), note)];
}

/** @type {(place: Place) => Promise<Child>} */
export async function problemsView(place) {
  const { problems, diagnostics, rows, not_ready_because: unready } = await read("problems", pageOf(place));
  return [
    heading("Problems", place),
    !unready && rows === 0 && empty("No problems."),
    problems.length > 0 && section("Host and port problems", problems.map(problemArticle)),
    diagnostics.length > 0 && section("Other errors and warnings", diagnostics.map(diagnosticArticle)),
    pages(place, rows),
  ];
}

/** @type {(place: Place) => Promise<Child>} */
export async function certificatesView(place) {
  const { weeks, weeks_soon, certificates, rows, others } = await read("expiry", pageOf(place));
  const histogram = section("Valid certificates by expiry week, counted from now", weekHistogram(weeks, weeks_soon));
  const rest = others.length > 0 && otherTable(others);
  return [heading("Certificates", place), histogram, certificateTable(certificates), pages(place, rows), rest];
}

/** @type {(place: Place) => Promise<Child>} */
export async function changesView(place) {
  const { query } = place;
  const { changes } = await read("changes", { q: query.q, kind: query.kind });
  const tabs = Object.entries(KINDS).map(([kind, title]) =>
    h("a", { href: link("changes", { q: query.q, kind }), "aria-current": (query.kind ?? "") === kind }, title),
  );
  const days = [...Map.groupBy(changes, (change) => isoDate(change.at))];
  return [
    heading("Changes", place),
    h("nav", { class: "kinds", "aria-label": "Kinds of changes" }, tabs),
    days.map(([day, list]) => section(day, changeList(list, { full: true }))),
    days.length === 0 && empty("No changes of this kind since the gateway started."),
  ];
}

/** @type {(place: Place) => Promise<Child>} */
export async function tlsView(place) {
  const { since, total, rows, hosts } = await read("handshakes", { offset: place.query.offset, limit: ROWS });
  const lead = h("div", { class: "lead" }, h("h1", {}, "TLS handshakes"), h("p", {}, countedSince(total, since)));
  if (rows === 0) return lead;
  const byHost = section("By host", handshakeTable(hosts), pages(place, rows));
  return [lead, columns(byHost, section("All hosts", negotiatedTable(total)))];
}
