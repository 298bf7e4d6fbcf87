// The routes of a host with their endpoints, and its errors.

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
  denied: ["fails", "closed by a policy"],
};

/** @param {Route[]} routes */
export const routeList = (routes) => h("ul", { class: "routes" }, routes.map(routeItem));

/** @param {Route} route */
function routeItem(route) {
  const { backend, unavailable, addresses } = route;
  const owner = `${route.kind ?? "Ingress"} ${route.ingress}`;
  const notes = commas([owner, route.canary && "canary", route.protocol !== "HTTP/1.1" && route.protocol]);
  const rest = addresses.slice(VISIBLE_ENDPOINTS);
  const endpoints = [
    unavailable && h("p", { class: "bad" }, unavailable),
    endpointList(addresses.slice(0, VISIBLE_ENDPOINTS)),
    rest.length > 0 && h("details", {}, h("summary", {}, plural(rest.length, "more endpoint")), endpointList(rest)),
  ];
  return h(
    "li",
    {},
    h("div", {}, h("strong", {}, route.path), small(commas([route.path_type, ...route.conditions]))),
    h("div", {}, backend ?? (unavailable ? "No backend" : "Redirect"), small(notes)),
    (backend || unavailable) && h("div", {}, endpoints),
  );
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
