// Problems and diagnostics with their repairs.

import { h } from "../dom.js";
import { plural } from "../format.js";
import { link } from "../place.js";
import { commas, faint, hostName, mark, when } from "./common.js";

/** @param {Repair} repair */
export function repairBox({ text, code }) {
  const button = h("button", { type: "button", "data-do": "copy" }, "Copy");
  return h("div", { class: "code" }, h("div", { class: "bar" }, h("p", {}, `${text}:`), button), h("pre", {}, code));
}

/** @type {(cause: string | null, count: number) => Child} */
export function moreHosts(cause, count) {
  return count > 0 && [" ", h("a", { href: link("", { cause }) }, `and ${plural(count, "more host")}`)];
}

/** @param {Problem} problem */
export function problemArticle({
  state,
  message,
  symptom,
  since,
  hosts,
  more_hosts,
  ports,
  more_ports,
  cause,
  repair,
  preceded_by: change,
}) {
  const ofHosts = hosts.length > 0 && [commas(hosts.map(hostName)), moreHosts(cause, more_hosts)];
  const ofPorts = ports.map((port) => h("a", { href: link("ports") }, port));
  const all = commas([ofHosts, ...ofPorts, more_ports > 0 && plural(more_ports, "more port")]);
  const affected = all.length > 0 && [": ", all];
  return h(
    "article",
    { class: "problem" },
    h("h3", {}, mark(state), message),
    faint(`${symptom} since `, when(since), affected),
    precedingChange(change),
    repairBox(repair),
  );
}

/** @param {Change | null} change */
export function precedingChange(change) {
  if (!change) return false;
  const text = [change.text, change.file ?? change.object, change.detail].filter(Boolean).join(": ");
  return faint("After the change at ", when(change.at), `: ${text}`);
}

/** @param {ObjectRef} object */
const objectName = ({ site, kind, namespace, name }) =>
  site ? `site ${site}` : `${kind} ${[namespace, name].filter(Boolean).join("/")}`;

/** @param {Diagnostic} diagnostic */
export function diagnosticArticle({ severity, message, file, object, field, reason }) {
  // A PEM file only stands in for a Secret.
  const isPem = file && !/\.(ya?ml|json)$/i.test(file);
  const name = object && !isPem && objectName(object);
  const title = h("h3", {}, mark(severity === "error" ? "fails" : "degraded"), message);
  return h("article", { class: "problem" }, title, faint(commas([file, name, field, reason])));
}
