// Charts of the last 15 minutes. They share one time axis and one cursor; for keyboards and screen readers, that is a
// slider whose value is the text of all readings.

import { h, patch } from "../dom.js";
import { amount, clock, exactClock, latency, perSecond } from "../format.js";
import { TONES, empty, small, titleBar } from "./common.js";

/**
 * @typedef {object} Chart
 * @property {string} title
 * @property {Line[]} lines
 * @property {(value: number) => string} unit
 * @property {number} [leastShare] the axis reaches at least this share of all requests, so that rare errors look rare
 */

/** @type {Chart[]} */
const CHARTS = [
  { title: "Requests", lines: ["s2", "s3"], unit: perSecond },
  { title: "Client errors", lines: ["s4"], unit: perSecond, leastShare: 0.05 },
  { title: "Server errors", lines: ["s5"], unit: perSecond, leastShare: 0.01 },
  { title: "Latency", lines: ["p99", "p50"], unit: latency },
  { title: "TLS handshakes", lines: ["handshakes", "handshakes_failed"], unit: perSecond },
  { title: "Open connections", lines: ["connections"], unit: amount },
];

/** @type {Record<Line, string>} */
const LABELS = {
  s2: "2xx",
  s3: "3xx",
  s4: "4xx",
  s5: "5xx",
  p50: "p50",
  p99: "p99",
  handshakes: "ok",
  handshakes_failed: "failed",
  connections: "",
};

/** Steps on the time axis. */
const STEPS = 59;
const TICK_MS = 5 * 60_000;
/** Errors have color from this share of all requests on. */
const ALARMING = 0.001;

/** Steps before the last sample; `null` without a cursor. */
let cursor = /** @type {number | null} */ (null);
let drawn = /** @type {Traffic | null} */ (null);

/** @type {(traffic: Traffic, line: Line) => number[]} */
const values = (traffic, line) => traffic[line] ?? [];

/** @type {(traffic: Traffic, line: Line) => number} */
const peak = (traffic, line) => Math.max(0, ...values(traffic, line));

/** @type {(traffic: Traffic, line: Line) => number} */
const reading = (traffic, line) => values(traffic, line).at(-1 - (cursor ?? 0)) ?? 0;

/** @param {Traffic} traffic */
const peakAttempts = (traffic) => peak(traffic, "s2") + peak(traffic, "s5") + peak(traffic, "handshakes_failed");

/** @param {Traffic} traffic */
const cursorTime = ({ end, step }) => Date.parse(end) - (cursor ?? 0) * step * 1000;

/** @param {Traffic} traffic */
export function charts(traffic) {
  drawn = traffic;
  const samples = values(traffic, "s2").length;
  const title = ["Last 15 minutes ", samples > 0 && traffic.marks.length > 0 && small("dots are changes")];
  if (samples === 0) {
    return h("section", { id: "charts" }, titleBar(title, null), empty(`The first sample takes ${traffic.step} s.`));
  }
  const available = CHARTS.filter((chart) => traffic[chart.lines[0]]);
  const spoken = available.map(
    ({ title, lines, unit }) =>
      `${title} ${lines.map((line) => `${LABELS[line]} ${unit(reading(traffic, line))}`).join(", ")}`,
  );
  const slider = h("input", {
    class: "unseen",
    type: "range",
    id: "time",
    min: 1 - samples,
    max: 0,
    value: -(cursor ?? 0),
    "aria-label": "Time on the charts",
    "aria-valuetext": [moment(traffic), ...spoken].join(". "),
  });
  const figures = available.map((chart) => figure(chart, traffic));
  return h(
    "section",
    { id: "charts" },
    titleBar(title, h("span", { class: "faint" }, moment(traffic))),
    slider,
    h("div", { class: "charts", "aria-hidden": true }, figures),
  );
}

/**
 * The time of the readings, with a change near the cursor.
 * @param {Traffic} traffic
 */
function moment(traffic) {
  const time = cursorTime(traffic);
  const near = traffic.marks.find((change) => Math.abs(Date.parse(change.at) - time) <= traffic.step * 1000);
  return near && cursor !== null ? `${exactClock(time)}: ${near.text}, ${near.object}` : exactClock(time);
}

/** @type {(chart: Chart, traffic: Traffic) => Element} */
function figure({ title, lines, unit, leastShare = 0 }, traffic) {
  /** @type {(line: Line, value: number) => string} */
  const style = (line, value) => {
    const isAlarming = (line === "s5" || line === "handshakes_failed") && value > peakAttempts(traffic) * ALARMING;
    return `${line === lines[0] ? "" : "second"} ${isAlarming ? "bad" : ""}`;
  };
  const readings = lines.map((line) => {
    const value = reading(traffic, line);
    return h("span", { class: style(line, value) }, LABELS[line] && small(LABELS[line]), unit(value));
  });
  const top = 1.08 * Math.max(...lines.map((line) => peak(traffic, line)), leastShare * peakAttempts(traffic)) || 1;
  const paths = lines.map((line, index) => {
    const start = STEPS + 1 - values(traffic, line).length;
    const points = values(traffic, line).map((value, x) => `${start + x} ${(100 - (value / top) * 100).toFixed(1)}`);
    const tone = style(line, peak(traffic, line));
    return [
      index === 0 && h("path", { class: `area ${tone}`, d: `M${start} 100L${points.join("L")}V100Z` }),
      h("path", { class: `line ${tone}`, d: `M${points.join("L")}` }),
    ];
  });
  const curves = h("svg", { viewBox: `0 0 ${STEPS} 100`, preserveAspectRatio: "none" }, paths);
  return h("figure", {}, h("figcaption", {}, title), h("p", { class: "readings" }, readings), plot(curves, traffic));
}

/**
 * Adds the time axis, the changes and the cursor.
 * @type {(curves: Element, traffic: Traffic) => Element}
 */
function plot(curves, traffic) {
  const end = Date.parse(traffic.end);
  /** @param {number} time */
  const percent = (time) => Math.min(100, 100 - (100 * (end - time)) / (STEPS * traffic.step * 1000));
  /** @type {(style: string, x: number) => Element} */
  const upright = (style, x) => h("line", { class: style, x1: `${x}%`, x2: `${x}%`, y2: "100%" });
  const ticks = [0, 1, 2].map((earlier) => {
    const time = end - (end % TICK_MS) - earlier * TICK_MS;
    const x = percent(time);
    return x > 8 && x < 92 && [upright("grid", x), h("text", { x: `${x}%`, y: "100%", dy: 15 }, clock(time))];
  });
  const dots = traffic.marks.map(({ at, effect }) =>
    h("circle", { class: effect && TONES[effect], cx: `${percent(Date.parse(at))}%`, cy: "100%", r: 2.5 }),
  );
  const pointer = cursor !== null && upright("cursor", percent(cursorTime(traffic)));
  return h("svg", { class: "plot" }, ticks, curves, dots, pointer);
}

/** @param {number | null} steps */
function moveCursor(steps) {
  const section = document.getElementById("charts");
  if (steps === cursor || !drawn) return;
  cursor = steps === null ? null : Math.max(0, Math.min(steps, values(drawn, "s2").length - 1));
  if (section) patch(section, charts(drawn));
}

export function listenForCursor() {
  document.addEventListener("pointermove", ({ target, clientX }) => {
    const box = target instanceof Element && target.closest(".plot")?.getBoundingClientRect();
    if (box) moveCursor(Math.round(((box.right - clientX) / box.width) * STEPS));
    else if (document.activeElement?.id !== "time") moveCursor(null);
  });
  document.addEventListener("input", ({ target }) => {
    if (target instanceof HTMLInputElement && target.id === "time") moveCursor(-target.valueAsNumber);
  });
  document.addEventListener("focusin", () => moveCursor(null));
}
