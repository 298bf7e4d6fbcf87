// The table of ports: those of the settings, listeners of Gateways, and TCP and UDP services.

import { h } from "../dom.js";
import { plural } from "../format.js";
import { link } from "../place.js";
import { code, commas, mark, small, tableHead, when } from "./common.js";
import { accessRules, endpoints, share } from "./routes.js";

const COLUMNS = { Port: "", Protocol: "wide", "Defined by": "wide", Serves: "" };

/** @type {Partial<Record<string, string>>} */
const PURPOSES = {
  "http-port": "Hosts",
  "https-port": "Hosts",
  "use-http3": "Hosts",
  "mesh-port": "Hosts, for mesh clients",
  "hbone-port": "Mesh tunnels",
  "admin-port": "This page, metrics and probes",
  "ca-port": "The workload CA",
  "ca-bundle-port": "Workload CA root certificates",
  "validating-webhook": "The admission webhook",
};

/** @param {Port[]} ports */
export const portTable = (ports) => h("table", { class: "ports" }, tableHead(COLUMNS), h("tbody", {}, ports.map(row)));

/** @param {Port} port */
function row(port) {
  const { address, state, message, since, setting, listener, object } = port;
  const isSpecific = address && !["::", "0.0.0.0"].includes(address);
  const origin = setting ? code(setting) : (listener ?? object);
  const name = h(
    "div",
    {},
    h("strong", {}, String(port.port)),
    isSpecific && [" ", small(`on ${address}`)],
    h("p", { class: "phone faint" }, commas([port.protocol, setting ?? listener ?? object])),
  );
  const repair = [since && ["Since ", when(since), ". "], h("a", { href: link("problems") }, "How to fix")];
  return h(
    "tr",
    {},
    h("th", { scope: "row" }, h("div", { class: "marked" }, mark(state), name)),
    h("td", { class: "wide" }, port.protocol),
    h("td", { class: "wide" }, origin, listener && object && small(object)),
    h(
      "td",
      {},
      served(port),
      accessRules(port.access_rules),
      message && h("p", { class: "cause" }, message, " ", repair),
    ),
  );
}

/** @param {Port} port */
function served({ setting, hosts, hostname, backends }) {
  if (setting) {
    const others = backends.map(({ backend, addresses }) =>
      h("div", { class: "backend" }, `Without a route: ${backend}`, endpoints(addresses)),
    );
    return [PURPOSES[setting], others];
  }
  if (hosts !== null) return [plural(hosts, "host"), hostname !== "*" && small(hostname)];
  if (backends.length === 0) return "No route";
  return backends.map((backend) =>
    h("div", { class: "backend" }, share(backend), backend.backend ?? "No backend", endpoints(backend.addresses)),
  );
}
