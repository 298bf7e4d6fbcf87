// Buttons and the keyboard. They change the URL; main.js then shows the view for it.

import { announce, byId } from "./dom.js";
import { link, place } from "./place.js";
import { clearSearch, openBestResult, search, showsResults } from "./search.js";

export const tabs = [...byId("nav").querySelectorAll("a")];
const help = /** @type {HTMLDialogElement} */ (byId("keys"));
const singleKeys = /** @type {HTMLInputElement} */ (byId("letters"));

/** The last list of hosts, with its filters. */
let hostList = link("");

/**
 * By the attribute `data-do` of a button.
 * @type {Record<string, (button: Element) => void>}
 */
const BUTTONS = { broken: toggleBroken, copy, keys: () => help.showModal(), main: () => byId("main").focus() };

/** @type {Partial<Record<string, () => void>>} */
const SINGLE_KEYS = {
  "/": () => search.select(),
  j: () => moveRow(1),
  k: () => moveRow(-1),
  b: toggleBroken,
  "?": () => help.showModal(),
  ...Object.fromEntries(tabs.map((tab, index) => [index + 1, () => tab.click()])),
};

function toggleBroken() {
  const { query } = place();
  location.hash = link("", { ...query, offset: 0, broken: !query.broken });
}

/** @param {Element} button */
async function copy(button) {
  const lines = button.closest(".code")?.querySelector("pre");
  if (!lines) return;
  try {
    await navigator.clipboard.writeText(lines.textContent);
    button.textContent = "Copied";
  } catch {
    // Browsers provide the clipboard only for HTTPS and localhost.
    getSelection()?.selectAllChildren(lines);
    button.textContent = "Selected";
  }
  announce(button.textContent);
}

/** @param {number} by */
function moveRow(by) {
  const rows = [...byId("main").querySelectorAll("a")].filter((anchor) => anchor.dataset.row);
  rows[rows.findIndex((row) => row === document.activeElement) + by]?.focus();
}

function goBack() {
  const { view, query } = place();
  clearSearch();
  location.hash = view ? hostList : link("", { sort: query.q && query.sort });
}

/** @param {KeyboardEvent} event */
function actionOf({ key, target, ctrlKey, metaKey, altKey }) {
  if (ctrlKey || metaKey || altKey || help.open || !(target instanceof HTMLElement)) return undefined;
  // Leaving the view would discard what the user has typed into the form.
  if (key === "Escape") return target.closest("#explain") ? undefined : goBack;
  if (target === search && key === "Enter") return openBestResult;
  if (target === search && key === "ArrowDown") return () => showsResults() && moveRow(1);
  if (target.dataset.row && key === "ArrowDown") return () => moveRow(1);
  if (target.dataset.row && key === "ArrowUp") return () => moveRow(-1);
  return singleKeys.checked && !target.matches("input, textarea") ? SINGLE_KEYS[key] : undefined;
}

/** @param {MouseEvent} event */
function click({ target }) {
  if (!(target instanceof Element) || target.closest("a")) return;
  const button = target.closest("button");
  if (button?.dataset.do) BUTTONS[button.dataset.do](button);
  else if (getSelection()?.isCollapsed)
    target.closest("#hosts tbody tr:not(.group), .certificates tbody tr")?.querySelector("a")?.click();
}

export function listenForControls() {
  document.addEventListener("click", click);
  document.addEventListener("keydown", (event) => {
    const action = actionOf(event);
    if (!action) return;
    event.preventDefault();
    action();
  });
  addEventListener("hashchange", () => {
    if (!place().view) hostList = location.hash;
  });
  singleKeys.checked = localStorage.getItem("single-keys") !== "off";
  singleKeys.addEventListener("change", () => localStorage.setItem("single-keys", singleKeys.checked ? "on" : "off"));
}
