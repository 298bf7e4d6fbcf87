// Charts of the time since the start, at most 15 minutes. They share one time axis and one cursor; for keyboards and screen readers, that is a
// slider whose value is the text of all readings.

import { h, patch } from "../dom.js";
import { amount, clock, exactClock, latency, perSecond } from "../format.js";
import { TONES, empty, small, titleBar } from "./common.js";

/**
 * @typedef {object} Chart
 * @property {string} title
 * @property {Line[]} lines
 * @property {(value: number) => string} unit
 * @property {number} [least] the axis reaches at least this value
 * @property {number} [leastShare] the axis reaches at least this share of all requests, so that rare errors look rare
 */

/** @type {Chart[]} */
const CHARTS = [
  { title: "Requests", lines: ["s2", "s3"], unit: perSecond },
  { title: "Client errors", lines: ["s4"], unit: perSecond, leastShare: 0.05 },
  { title: "Server errors", lines: ["s5"], unit: perSecond, leastShare: 0.01 },
  { title: "Latency", lines: ["p99", "p50"], unit: latency, least: 5 },
  { title: "TLS handshakes", lines: ["handshakes", "handshakes_failed"], unit: perSecond },
  { title: "Open connections", lines: ["connections"], unit: amount, least: 2 },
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

const MAX_SAMPLES = 60;
const MINUTE_MS = 60_000;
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

/**
 * The length of the time axis in steps. A sample stands at the end of its step.
 * @param {Traffic} traffic
 */
const stepsOf = (traffic) => values(traffic, "s2").length;

/**
 * The next round number at or above `value`.
 * @param {number} value
 */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 1.5, 2, 3, 4, 5, 6, 8].find((factor) => factor * power >= value) ?? 10);
}

/** @param {Traffic} traffic */
export function charts(traffic) {
  drawn = traffic;
  const samples = stepsOf(traffic);
  const period = samples < MAX_SAMPLES ? "Since startup " : "Last 15 minutes ";
  const title = [period, samples > 0 && traffic.marks.length > 0 && small("dots mark changes")];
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
  return near && cursor !== null ? `${exactClock(time)}: ${near.text}, ${near.file ?? near.object}` : exactClock(time);
}

/** @type {(chart: Chart, traffic: Traffic) => Element} */
function figure({ title, lines, unit, leastShare = 0, least = 0 }, traffic) {
  /** @type {(line: Line, value: number) => string} */
  const style = (line, value) => {
    const isAlarming = (line === "s5" || line === "handshakes_failed") && value > peakAttempts(traffic) * ALARMING;
    return `${line === lines[0] ? "" : "second"} ${isAlarming ? "bad" : ""}`;
  };
  const readings = lines.map((line) => {
    const value = reading(traffic, line);
    return h("span", { class: style(line, value) }, LABELS[line] && small(LABELS[line]), unit(value));
  });
  const highest = Math.max(...lines.map((line) => peak(traffic, line)), leastShare * peakAttempts(traffic), least);
  const top = roundUp(highest || 1);
  const paths = lines.map((line, index) => {
    const all = values(traffic, line);
    const points = [all[0], ...all].map((value, x) => `${x} ${(100 - (value / top) * 100).toFixed(1)}`);
    const tone = style(line, peak(traffic, line));
    return [
      index === 0 && h("path", { class: `area ${tone}`, d: `M0 100L${points.join("L")}V100Z` }),
      h("path", { class: `line ${tone}`, d: `M${points.join("L")}` }),
    ];
  });
  const curves = h("svg", { viewBox: `0 0 ${stepsOf(traffic)} 100`, preserveAspectRatio: "none" }, paths);
  return h(
    "figure",
    {},
    h("figcaption", {}, title),
    h("p", { class: "readings" }, readings),
    plot(curves, unit(top), traffic),
  );
}

/**
 * Adds the scale from 0 to `top`, the time axis, the changes and the cursor.
 * @type {(curves: Element, top: string, traffic: Traffic) => Element}
 */
function plot(curves, top, traffic) {
  const end = Date.parse(traffic.end);
  const span = stepsOf(traffic) * traffic.step * 1000;
  const tick = [0.25, 0.5, 1, 2, 3, 5].map((minutes) => minutes * MINUTE_MS).find((tick) => span <= 3 * tick) ?? span;
  const label = tick < MINUTE_MS ? exactClock : clock;
  /** @param {number} time */
  const percent = (time) => Math.min(100, 100 - (100 * (end - time)) / span);
  /** @type {(style: string, x: number) => Element} */
  const upright = (style, x) => h("line", { class: style, x1: `${x}%`, x2: `${x}%`, y2: "100%" });
  const ticks = [0, 1, 2].map((earlier) => {
    const time = end - (end % tick) - earlier * tick;
    const x = percent(time);
    return x > 10 && x < 90 && [upright("grid", x), h("text", { x: `${x}%`, y: "100%", dy: 15 }, label(time))];
  });
  const scale = [h("line", { class: "grid top", x2: "100%" }), h("text", { class: "scale", dy: -3, x: "100%" }, top)];
  const marks = traffic.marks.filter(({ at }) => percent(Date.parse(at)) >= 0);
  const dots = marks.map(({ at, effect }) =>
    h("circle", { class: effect && TONES[effect], cx: `${percent(Date.parse(at))}%`, cy: "100%", r: 2.5 }),
  );
  const pointer = cursor !== null && upright("cursor", percent(cursorTime(traffic)));
  return h("svg", { class: "plot" }, ticks, scale, curves, dots, pointer);
}

/** @param {number | null} steps */
function moveCursor(steps) {
  const section = document.getElementById("charts");
  if (steps === cursor || !drawn) return;
  cursor = steps === null ? null : Math.max(0, Math.min(steps, stepsOf(drawn) - 1));
  if (section) patch(section, charts(drawn));
}

export function listenForCursor() {
  document.addEventListener("pointermove", ({ target, clientX }) => {
    const box = target instanceof Element && target.closest(".plot")?.getBoundingClientRect();
    if (box && drawn) moveCursor(Math.round(((box.right - clientX) / box.width) * stepsOf(drawn)));
    else if (document.activeElement?.id !== "time") moveCursor(null);
  });
  document.addEventListener("input", ({ target }) => {
    if (target instanceof HTMLInputElement && target.id === "time") moveCursor(-target.valueAsNumber);
  });
  document.addEventListener("focusin", () => moveCursor(null));
}
