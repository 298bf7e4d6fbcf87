// One host: its verdict and repair first, then the evidence.

import { Rejection, read, rejection } from "../api.js";
import { h } from "../dom.js";
import { distance } from "../format.js";
import { certificateDetails } from "../parts/certificates.js";
import { changeList } from "../parts/changes.js";
import { charts } from "../parts/charts.js";
import { columns, empty, faint, mark, section, small, when } from "../parts/common.js";
import { explain } from "../parts/explain.js";
import { countedSince, negotiatedTable } from "../parts/handshakes.js";
import { diagnosticArticle, precedingChange, problemArticle, repairBox } from "../parts/problems.js";
import { errorTable, routeList } from "../parts/routes.js";

/** Changes beside a repair; more would push the charts out of sight. */
const BESIDE_REPAIR = 4;

/** @type {(place: Place) => Promise<Child>} */
export async function hostView({ name, query }) {
  const host = await read("host", { name }).catch(rejection);
  if (host instanceof Rejection) return unknownHost(name, host.message);

  const explanation = await explain(query.url ?? exampleUrl(host), query, host.problems);
  const { problems, diagnostics, errors, denied, certificates, negotiated } = host;
  const [worst, ...others] = problems;
  const recent = worst ? host.changes.slice(0, BESIDE_REPAIR) : host.changes;
  const changes = section("Changes", changeList(recent, { withoutHosts: true }));
  const listeners = host.listeners.length > 0 && faint(`Listeners: ${host.listeners.join(", ")}`);
  const evidence = [
    section("What happens to a URL", explanation.content),
    section("Routes", routeList(host.routes), listeners),
    section("Recent errors", errors.length > 0 ? errorTable(errors) : empty("No recent errors.")),
    section("Denied clients", denied.length > 0 ? errorTable(denied) : empty("No recent denials.")),
    diagnostics.length > 0 && section("Other configuration problems", diagnostics.map(diagnosticArticle)),
    negotiated &&
      section("TLS handshakes", h("p", {}, countedSince(negotiated, negotiated.since)), negotiatedTable(negotiated)),
  ];
  const verdict = h("p", { class: "verdict" }, mark(host.state), h("span", {}, verdictText(host)));
  return [
    h("div", { class: "lead" }, h("h1", {}, host.host), verdict, worst && precedingChange(worst.preceded_by)),
    // Always present, so that the elements after it keep their place, and their focus, when the state changes.
    h("div", {}, worst && columns(section("How to fix", repairBox(worst.repair), others.map(problemArticle)), changes)),
    charts(host.traffic),
    columns(evidence, [certificates.map(certificateSection), !worst && changes]),
  ];
}

/**
 * Changes and shared links can name a host that has been removed since.
 * @type {(name: string, reason: string) => Promise<Child>}
 */
async function unknownHost(name, reason) {
  const { changes } = await read("changes", { q: name });
  const lead = h("div", { class: "lead" }, h("h1", {}, name), h("p", {}, reason));
  return [lead, changes.length > 0 && section("Changes", changeList(changes, { full: true }))];
}

/** @param {Certificate} certificate */
function certificateSection(certificate) {
  return section(["Certificate ", small(certificate.algorithm)], certificateDetails(certificate));
}

/** @param {Host} host */
function verdictText({ symptom, since, message, expires, configuration_errors: errors }) {
  if (since) return [h("strong", {}, `${symptom} since `, when(since), ` (${distance(since)}). `), message];
  const works = errors > 0 ? "Works, with a configuration error. " : "Works. ";
  return [works, symptom, expires && `, ${distance(expires)} left`, "."];
}

/**
 * Prefers a route with a problem.
 * @param {Host} host
 */
function exampleUrl({ host, routes, tls }) {
  const plain = routes.filter((route) => route.path_type !== "RegularExpression");
  const broken = plain.find((route) => route.unavailable || route.addresses.some(({ state }) => state !== "ready"));
  const path = (broken ?? plain.at(-1))?.path ?? "/";
  return `${tls === "plain" ? "http" : "https"}://${host.replace("*", "any")}${path}`;
}
