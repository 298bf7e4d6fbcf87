// The routes of a host with their access rules and endpoints, and its errors.

import { h } from "../dom.js";
import { plural, whole } from "../format.js";
import { TONES, code, commas, faint, mark, small, tableHead, when } from "./common.js";

/** Further endpoints are collapsed. The API lists those with a problem first. */
const VISIBLE_ENDPOINTS = 8;

/** @type {Record<Address["state"], [State, string]>} */
const ENDPOINT_STATES = {
  ready: ["works", "ready"],
  starting: ["works", "ready, in slow start"],
  other_zone: ["works", "ready, for another zone"],
  not_ready: ["degraded", "not ready"],
  unreachable: ["fails", "accepts no connections"],
  unhealthy: ["fails", "fails its health check"],
  ejected: ["fails", "ejected for errors or timeouts"],
  denied: ["fails", "blocked by a policy"],
};

/** @param {Route[]} routes */
export const routeList = (routes) => h("ul", { class: "routes" }, routes.map(routeItem));

/** @type {(route: Route, index: number, all: Route[]) => Element} */
function routeItem(route, index, all) {
  const { backend, unavailable, addresses, canary_by: selectors = [] } = route;
  const owner = route.site ? `site ${route.site}` : `${route.kind ?? "Ingress"} ${route.ingress}`;
  const canary = route.canary && ["canary", selectors.length > 0 && ` (also by ${selectors.join(" or ")})`];
  const notes = commas([
    owner,
    route.file && `${route.file}:${route.line}`,
    route.standby && `standby ${route.standby}`,
    canary,
    route.relayed ? "relayed TLS" : route.protocol !== "HTTP/1.1" && route.protocol,
  ]);
  const isShare = haveSameRule(route, all[index - 1]);
  const isLast = !haveSameRule(route, all[index + 1]);
  const path = [h("strong", {}, route.path), small(commas([route.path_type, ...route.conditions]))];
  return h(
    "li",
    { class: isShare && "continued" },
    h("div", {}, !isShare && path),
    h("div", {}, share(route), destination(route), small(notes)),
    (backend || unavailable) &&
      h("div", {}, unavailable && h("p", { class: "bad" }, unavailable), endpoints(addresses)),
    isLast && accessRules(route.access_rules),
  );
}

/** @param {Route} route */
function destination({ backend, status }) {
  if (!status) return backend ?? "No backend";
  return `${status >= 300 && status < 400 ? "Redirect" : "Fixed response"} ${status}`;
}

/** @type {(route: Route, other: Route | undefined) => boolean} */
function haveSameRule(route, other) {
  /** @param {Route} route */
  const rule = ({ kind, ingress, path, path_type, conditions, access_rules, total_weight }) =>
    JSON.stringify([kind, ingress, path, path_type, conditions, access_rules, total_weight]);
  return other?.total_weight !== undefined && rule(route) === rule(other);
}

/** @param {Weighted} backend */
export function share({ weight, total_weight: total }) {
  if (weight === undefined || !total) return null;
  const percent = weight > 0 && weight < total / 1000 ? "<0.1" : Math.round((weight * 1000) / total) / 10;
  return [h("strong", { title: `Weight ${weight} of ${total}` }, `${percent}%`), " "];
}

/** @param {AccessRule[]} rules */
export function accessRules(rules) {
  /** @param {AccessRule} rule */
  const item = ({ text }) => h("li", {}, text);
  const choice = rules.filter(({ required }) => !required).map(item);
  const required = rules.filter(({ required }) => required).map(item);
  const alternatives = choice.length > 0 && h("li", {}, "One of these is enough:", h("ul", {}, choice));
  return (
    rules.length > 0 && h("div", { class: "access" }, h("span", {}, "Access"), h("ul", {}, required, alternatives))
  );
}

/** @param {Address[]} addresses */
export function endpoints(addresses) {
  const rest = addresses.slice(VISIBLE_ENDPOINTS);
  return [
    endpointList(addresses.slice(0, VISIBLE_ENDPOINTS)),
    rest.length > 0 && h("details", {}, h("summary", {}, plural(rest.length, "more endpoint")), endpointList(rest)),
  ];
}

/** @param {Address[]} addresses */
function endpointList(addresses) {
  const items = addresses.map(({ address, state, since }) => {
    const [effect, text] = ENDPOINT_STATES[state];
    const note = small(text, since && [" since ", when(since)]);
    return h("li", { class: TONES[effect] }, mark(effect), code(address), note);
  });
  return h("ul", { class: "endpoints" }, items);
}

/** @param {HostError[]} errors */
export function errorTable(errors) {
  const rows = errors.map((error) => {
    const details = [error.status?.toString(), error.reason, error.endpoint, error.policy && `policy ${error.policy}`];
    const clients = error.clients.map(({ network, count }) => [code(network), ` (${whole(count)})`]);
    return h(
      "tr",
      {},
      h("td", {}, when(error.last)),
      h("td", {}, error.text, faint(commas(details)), commas(clients)),
      h("td", { class: "number" }, whole(error.count), small("since ", when(error.first))),
    );
  });
  return h("table", {}, tableHead({ Last: "time", Reason: "", Count: "number" }), h("tbody", {}, rows));
}
