// The search field. Typing shows the results, and Enter opens the best one.

import { read } from "./api.js";
import { byId } from "./dom.js";
import { go, hostLink, link, place } from "./place.js";
import { recall, remember } from "./typed.js";

const TYPING_MS = 150;
/** A scheme, a name with a dot before a slash, or a password. `shop/web` is the name of an object. */
export const LOOKS_LIKE_URL = /^(\w+:\/\/|[^\s/]+\.[^\s/]+\/|[^\s/]*:[^\s/]*@)/;

export const search = /** @type {HTMLInputElement} */ (byId("search"));

let typing = 0;

/** Whether the rows on the page belong to the text in the field. */
export const showsResults = () => recall(byId("main").dataset.search ?? "").url === search.value.trim();

export function clearSearch() {
  clearTimeout(typing);
  search.value = "";
  search.blur();
}

/** @param {boolean} isComplete whether the user has pasted or confirmed the text */
function find(isComplete) {
  clearTimeout(typing);
  const { q, sort, client, method } = place().query;
  const text = search.value.trim();
  const wanted = LOOKS_LIKE_URL.test(text) ? remember(text, [], { isComplete }) : text;
  // One entry in the browser's history for a search, not one for each letter.
  go(link("", { q: wanted, sort, client, method }), { replace: Boolean(q) });
}

/** Asks the gateway, because the rows on the page can still be those of an earlier text. */
export async function openBestResult() {
  find(true);
  const [text, results] = [search.value, location.hash];
  // After an error the results stay, and their refresh reports it.
  const target = await bestResult(place().query).catch(() => null);
  if (!target || search.value !== text || location.hash !== results) return;
  clearSearch();
  location.hash = target;
}

/** @param {Place["query"]} query */
async function bestResult({ q, sort, client, method }) {
  if (!q) return null;
  if (LOOKS_LIKE_URL.test(q)) {
    const { host } = await read("explain", { url: q });
    return host && hostLink(host, { url: q, client, method });
  }
  const { named, hosts } = await read("verdicts", { q, sort, limit: 1 });
  const host = named ?? hosts[0]?.host;
  return host && hostLink(host);
}

export function listenForSearch() {
  search.addEventListener("input", (event) => {
    clearTimeout(typing);
    const isPasted = event instanceof InputEvent && event.data === search.value;
    typing = window.setTimeout(() => find(isPasted), TYPING_MS);
  });
}
