// Shows the view for the current URL and refreshes it. A view is a function from answers of the API to elements.

import { read, rejection } from "./api.js";
import { listenForControls, search, tabs } from "./controls.js";
import { announce, byId, h, patch } from "./dom.js";
import { exactClock, now, setNow } from "./format.js";
import { listenForCursor } from "./parts/charts.js";
import { empty } from "./parts/common.js";
import { hostLink, link, place } from "./place.js";
import { gatewayView } from "./views/gateway.js";
import { home } from "./views/home.js";
import { hostView } from "./views/host.js";
import { certificatesView, changesView, portsView, problemsView, tlsView } from "./views/lists.js";

const REFRESH_MS = 5000;
const ICON_COLORS = { fails: "#d92d20", degraded: "#d98e1f", works: "#888" };
const VIEWS = new Map(
  Object.entries({
    host: hostView,
    ports: portsView,
    problems: problemsView,
    certificates: certificatesView,
    changes: changesView,
    gateway: gatewayView,
    tls: tlsView,
  }),
);

/** Number of the latest refresh; answers to earlier ones are dropped. */
let latest = 0;
let timer = 0;
let shown = /** @type {Place | null} */ (null);
let spoken = "";

async function refresh() {
  const number = ++latest;
  const here = place();
  clearTimeout(timer);
  try {
    const overview = await read("overview");
    setNow(overview.now);
    const view = VIEWS.get(here.view) ?? home;
    const content = await view(here, overview).catch((error) => [
      h("h1", {}, "Not found"),
      empty(rejection(error).message),
    ]);
    if (number !== latest) return;
    showView(here, content);
    showState(overview.sentence);
    showNotice("");
  } catch (error) {
    if (number !== latest) return;
    const last = shown ? ` Showing data from ${exactClock(now)} UTC.` : "";
    showNotice(`The gateway is not responding (${error instanceof Error ? error.message : error}).${last} Retrying.`);
  }
  // Continues in a hidden tab, whose icon shows the state.
  timer = window.setTimeout(refresh, REFRESH_MS);
}

/** @type {(here: Place, content: Child) => void} */
function showView(here, content) {
  const main = byId("main");
  const focused = document.activeElement?.getAttribute("href");
  /** @param {string} href */
  const row = (href) => [...main.querySelectorAll("a")].find((anchor) => anchor.dataset.row && anchor.hash === href);
  patch(main, h("main", { id: "main", tabindex: -1 }, content));

  if (shown && (shown.view !== here.view || shown.name !== here.name || shown.query.offset !== here.query.offset)) {
    const origin = row(hostLink(shown.name));
    scrollTo(0, 0);
    if (document.activeElement !== search) (origin ?? main).focus({ preventScroll: !origin });
  } else if (focused && document.activeElement?.getAttribute("href") !== focused) {
    // Rows have moved: the focus stays with the host, not with the position.
    row(focused)?.focus({ preventScroll: true });
  }
  shown = here;

  document.title = `${main.querySelector("h1")?.textContent} · Portcullis`;
  const current = tabs.find((tab) => tab.hash === link(here.view)) ?? tabs[0];
  for (const tab of tabs) tab.ariaCurrent = tab === current ? "page" : null;
  if (document.activeElement !== search) search.value = here.query.q ?? "";
}

/**
 * Reports the state to screen readers when it changes, and as a dot in the tab.
 * @param {Clause[]} sentence
 */
function showState(sentence) {
  const text = sentence.map((clause) => clause.text).join(", ");
  if (text === spoken) return;
  if (spoken) announce(text);
  spoken = text;
  const color = ICON_COLORS[sentence.find((clause) => clause.state !== "works")?.state ?? "works"];
  const dot = h("svg", { viewBox: "0 0 2 2" }, h("circle", { cx: 1, cy: 1, r: 0.8, fill: color }));
  const image = encodeURIComponent(new XMLSerializer().serializeToString(dot));
  byId("icon").setAttribute("href", `data:image/svg+xml,${image}`);
}

/** @param {string} text empty while the gateway responds */
function showNotice(text) {
  const notice = byId("notice");
  document.body.classList.toggle("away", text !== "");
  notice.hidden = text === "";
  if (notice.textContent !== text) notice.textContent = text;
  byId("clock").textContent = text ? "No response" : `${exactClock(now)} UTC`;
}

listenForControls();
listenForCursor();
addEventListener("hashchange", refresh);
document.addEventListener("visibilitychange", () => document.hidden || refresh());
refresh();
