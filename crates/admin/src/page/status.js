// The gateway's state outside the view: the notice, the clock, and the tab's title and icon.

import { announce, byId, h } from "./dom.js";
import { exactClock, now } from "./format.js";

const ICON_COLORS = { fails: "#d92d20", degraded: "#d98e1f", works: "#888" };

let spoken = "";

/** @param {Overview} overview */
export function showStatus({ sentence, starting, not_ready_because: reason, waiting_edits: edits }) {
  // Each view shows the last accepted configuration, which is not what the files say.
  showText(byId("waiting"), edits ?? "");

  if (starting || reason) {
    const label = starting ? "Starting" : "Not ready";
    showNotice(label, `The gateway is ${label.toLowerCase()}${reason ? `: ${reason}` : ""}.`);
    return;
  }
  showNotice("", "");
  showIcon({ fill: ICON_COLORS[sentence.find((clause) => clause.state !== "works")?.state ?? "works"] });

  const text = sentence.map((clause) => clause.text).join(", ");
  if (spoken && text !== spoken) announce(text);
  spoken = text;
}

/** @param {unknown} error */
export function showOutage(error) {
  const message = error instanceof Error ? error.message : error;
  const reason = error instanceof DOMException && error.name === "TimeoutError" ? "timeout" : message;
  const last = now ? ` Showing data from ${exactClock(now)} UTC.` : "";
  showNotice("No response", `The gateway is not responding (${reason}).${last} Retrying.`);
}

/**
 * Both texts are empty while the gateway serves.
 * @type {(label: string, text: string) => void}
 */
function showNotice(label, text) {
  const notice = byId("notice");
  showText(notice, text);
  document.body.classList.toggle("away", !notice.hidden);
  byId("clock").textContent = label || `${exactClock(now)} UTC`;

  const heading = byId("main").querySelector("h1")?.textContent;
  document.title = `${label || heading} · Portcullis`;
  // A ring differs from the dot of a failing host in shape, not only in color.
  if (text) showIcon({ fill: "none", stroke: ICON_COLORS.fails, "stroke-width": 0.4 });
}

/**
 * A screen reader repeats an alert whose text is set again.
 * @type {(alert: HTMLElement, text: string) => void}
 */
function showText(alert, text) {
  alert.hidden = !text;
  if (alert.textContent !== text) alert.textContent = text;
}

/** @param {Record<string, string | number>} paint */
function showIcon(paint) {
  const dot = h("svg", { viewBox: "0 0 2 2" }, h("circle", { cx: 1, cy: 1, r: 0.8, ...paint }));
  const image = `data:image/svg+xml,${encodeURIComponent(new XMLSerializer().serializeToString(dot))}`;
  if (byId("icon").getAttribute("href") !== image) byId("icon").setAttribute("href", image);
}
