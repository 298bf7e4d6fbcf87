// The gateway itself: whether it is ready and its configuration up to date.

import { read } from "../api.js";
import { h } from "../dom.js";
import { distance, plural, whole } from "../format.js";
import { commas, empty, facts, mark, section, small, when } from "../parts/common.js";
import { link } from "../place.js";

/** @returns {Promise<Child>} */
export async function startingView() {
  const sources = h("a", { href: link("gateway") }, "its sources");
  const problems = h("a", { href: link("problems") }, "problems");
  return [
    h("h1", {}, "The gateway is starting"),
    empty(
      "This view appears when the configuration is loaded. If that takes long, check ",
      sources,
      " and ",
      problems,
      ".",
    ),
  ];
}

/** @returns {Promise<Child>} */
export async function gatewayView() {
  const status = await read("status");
  const { settings, last_crash: crash } = status;
  /** @param {string | null} text */
  const problem = (text) => text && h("span", { class: "bad" }, text);
  const list = facts({
    State: problem(status.not_ready_because) ?? "ready",
    Version: status.commit ? `${status.version} (${status.commit})` : status.version,
    Serves: commas([
      plural(status.hosts, "host"),
      plural(status.routes, "route"),
      plural(status.certificates, "certificate"),
      plural(status.endpoints, "endpoint"),
    ]),
    Snapshot: whole(status.generation),
    Leader: status.leader !== null && (status.leader ? "this replica" : "not this replica"),
    Generations: status.generations.map(({ generation, pid, state }) =>
      h("p", {}, `generation ${generation}, process ${pid}, ${state}`),
    ),
    Started: [when(status.started), `, ${distance(status.started)} ago`],
    Settings: ["loaded ", when(settings.loaded)],
    "Rejected settings": problem(settings.error),
    "Requires a restart": status.pending_restart.map(({ key, reason }) => `${key}: ${reason}`).join("; "),
    "Failed restart": problem(status.last_restart_error),
    "Last crash": crash && [when(crash.at), `: ${crash.reason}`],
  });
  const sources = h("ul", { class: "endpoints" }, status.sources.map(sourceItem));
  return [h("h1", {}, "Gateway"), h("section", {}, list), section("Sources", sources)];
}

/** @param {Status["sources"][number]} source */
function sourceItem({ name, synced, absent, last_error, stale_since }) {
  const problems = commas([
    !synced && "not listed yet",
    stale_since && ["stale since ", when(stale_since)],
    last_error,
  ]);
  const isCurrent = problems.length === 0;
  const state = absent ? "not installed" : "up to date";
  return h("li", {}, mark(isCurrent ? "works" : "degraded"), name, small(isCurrent ? state : problems));
}
