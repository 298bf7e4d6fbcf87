// Shows the view for the current URL and refreshes it. A view is a function from answers of the API to elements.

import { isReady, read, rejection } from "./api.js";
import { listenForControls, tabs } from "./controls.js";
import { byId, h, patch } from "./dom.js";
import { setNow } from "./format.js";
import { listenForCursor } from "./parts/charts.js";
import { empty } from "./parts/common.js";
import { listenForQuestions } from "./parts/explain.js";
import { hostLink, link, place } from "./place.js";
import { listenForSearch, search } from "./search.js";
import { showOutage, showStatus } from "./status.js";
import { recall } from "./typed.js";
import { gatewayView, startingView } from "./views/gateway.js";
import { home } from "./views/home.js";
import { hostView } from "./views/host.js";
import { certificatesView, changesView, portsView, problemsView, tlsView } from "./views/lists.js";

const REFRESH_MS = 5000;
const PROBE_MS = 1000;
/** The data is outdated if a refresh takes longer, even though the gateway answers probes. */
const OVERDUE_MS = 3000;
/** These views say what a starting gateway waits for. The others would only be empty. */
const DURING_STARTUP = ["gateway", "problems"];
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

async function refresh() {
  const number = ++latest;
  const here = place();
  clearTimeout(timer);
  timer = window.setTimeout(() => showOutage("timeout"), OVERDUE_MS);
  try {
    const overview = await read("overview");
    setNow(overview.now);
    const isEarly = overview.starting && !DURING_STARTUP.includes(here.view);
    const view = isEarly ? startingView : (VIEWS.get(here.view) ?? home);
    const content = await view(here, overview).catch((error) => [
      h("h1", {}, "Not found"),
      empty(rejection(error).message),
    ]);
    if (number !== latest) return;
    showView(here, content);
    showStatus(overview);
  } catch (error) {
    if (number !== latest) return;
    showOutage(error);
  }
  clearTimeout(timer);
  // Continues in a hidden tab, whose icon shows the state.
  timer = window.setTimeout(refresh, REFRESH_MS);
}

/**
 * Notices between refreshes that the gateway stops, freezes or becomes ready.
 * @param {boolean | null} wasReady null if the last probe got no response
 */
async function watch(wasReady) {
  let ready = null;
  try {
    ready = await isReady();
    if (ready !== wasReady) refresh();
  } catch (error) {
    // A refresh that is under way must not remove the notice. The next response to a probe starts another.
    latest++;
    clearTimeout(timer);
    showOutage(error);
  }
  setTimeout(() => watch(ready), PROBE_MS);
}

/** @type {(here: Place, content: Child) => void} */
function showView(here, content) {
  const main = byId("main");
  const focused = document.activeElement?.getAttribute("href");
  /** @param {string} href */
  const row = (href) => [...main.querySelectorAll("a")].find((anchor) => anchor.dataset.row && anchor.hash === href);
  patch(main, h("main", { id: "main", tabindex: -1, "data-search": here.query.q ?? "" }, content));

  if (shown && (shown.view !== here.view || shown.name !== here.name || shown.query.offset !== here.query.offset)) {
    const origin = row(hostLink(shown.name));
    scrollTo(0, 0);
    // Unsent text in the form belongs to the previous view.
    main.querySelector("form")?.reset();
    if (document.activeElement !== search) (origin ?? main).focus({ preventScroll: !origin });
  } else if (focused && document.activeElement?.getAttribute("href") !== focused) {
    // Rows have moved: the focus stays with the host, not with the position.
    row(focused)?.focus({ preventScroll: true });
  }
  shown = here;

  const current = tabs.find((tab) => tab.hash === link(here.view)) ?? tabs[0];
  for (const tab of tabs) tab.ariaCurrent = tab === current ? "page" : null;
  if (document.activeElement !== search) search.value = recall(here.query.q ?? "").url;
}

listenForControls();
listenForCursor();
listenForQuestions();
listenForSearch();
addEventListener("hashchange", refresh);
document.addEventListener("visibilitychange", () => document.hidden || refresh());
watch(null);
