// The explanation of a URL: a form for the request, and the steps that it takes.

import { Rejection, read, rejection } from "../api.js";
import { byId, h } from "../dom.js";
import { plural } from "../format.js";
import { go, hostLink, link, place } from "../place.js";
import { recall, remember } from "../typed.js";
import { code, empty, faint, mark } from "./common.js";
import { repairBox } from "./problems.js";

/**
 * @param {string} publicUrl
 * @param {Place["query"]} query
 * @param {Problem[]} [shown] their repairs are on the page already
 */
export async function explain(publicUrl, { client = "", method = "" }, shown = []) {
  const { url, headers } = recall(publicUrl);
  const answer = await read("explain", { url, client, method, header: headers }).catch(rejection);
  const form = requestForm(url, client, method, headers);
  if (answer instanceof Rejection) return { host: null, content: [form, empty(answer.message)] };

  const sent = headers.length > 0 ? `with ${plural(headers.length, "header")}` : "without cookies or other headers";
  const port = answer.mapped_port ? `, and that the URL's port leads to the gateway's port ${answer.mapped_port}` : "";
  const assumed = faint(
    `Assumes that the client at `,
    code(answer.client),
    ` sends ${method || "GET"} ${sent}${port}.`,
  );
  return { host: answer.host, content: [form, assumed, steps(answer, shown)] };
}

/** @type {(url: string, client: string, method: string, headers: string[]) => Element} */
function requestForm(url, client, method, headers) {
  /** @type {(title: string, control: Element) => Element} */
  const field = (title, control) => h("label", {}, h("span", { class: "faint" }, title), control);
  const example = "Name: value, one per line";
  return h(
    "form",
    { id: "explain", autocomplete: "off", autocapitalize: "off", spellcheck: "false" },
    field("URL", h("input", { name: "url", inputmode: "url", value: url })),
    field("Method", h("input", { name: "verb", value: method, placeholder: "GET" })),
    field("Client address", h("input", { name: "client", value: client, placeholder: "Automatic" })),
    field("Headers", h("textarea", { name: "headers", rows: 1, placeholder: example }, headers.join("\n"))),
    h("button", {}, "Explain"),
  );
}

/** @type {(explanation: Explanation, shown: Problem[]) => Element} */
function steps(explanation, shown) {
  const items = explanation.steps.map(({ state, stage, text, object, file, repair }) => {
    // Nobody has written an object for an issued certificate.
    const source = file ?? (object?.startsWith("issued:") ? null : object);
    const isNew = repair && shown.every((problem) => problem.repair.code !== repair.code);
    const details = h("div", {}, text, source && !text.includes(source) && faint(source), isNew && repairBox(repair));
    return h("li", {}, mark(state), h("span", { class: "faint" }, stage), details);
  });
  return h("ol", { class: "explained", "aria-label": `What happens to ${explanation.url}` }, items);
}

export function listenForQuestions() {
  byId("main").addEventListener("submit", (event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    /** @param {string} name */
    const value = (name) => String(form.get(name)).trim();

    const url = remember(value("url"), value("headers").match(/\S.*/g) ?? []);
    const request = { client: value("client"), method: value("verb").toUpperCase() };
    const { name } = place();
    go(name ? hostLink(name, { url, ...request }) : link("", { q: url, ...request }));
  });
}
