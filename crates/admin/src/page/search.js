// The search field. Typing shows the results, and Enter opens the best one.

import { read } from "./api.js";
import { byId } from "./dom.js";
import { hostLink, link, place, withoutCredentials } from "./place.js";

const TYPING_MS = 150;
/** A scheme, or a name with a dot before a slash; `shop/web` is the name of an object. */
export const LOOKS_LIKE_URL = /^(https?:\/\/|[^\s/]+\.[^\s/]+\/)/i;
/** Until the path starts, the text after a colon can be part of a password. */
const MAY_END_IN_PASSWORD = /^\s*\w+:\/\/[^/]*:[^/]*$/;

export const search = /** @type {HTMLInputElement} */ (byId("search"));

let typing = 0;

/** Whether the rows on the page belong to the text in the field. */
export const showsResults = () => byId("main").dataset.search === withoutCredentials(search.value);

export function clearSearch() {
  clearTimeout(typing);
  search.value = "";
  search.blur();
}

function find() {
  clearTimeout(typing);
  const { q, sort, client, method } = place().query;
  const target = link("", { q: withoutCredentials(search.value), sort, client, method });
  // One entry in the browser's history for a search, not one for each letter.
  if (q) location.replace(target);
  else location.hash = target;
}

/** Asks the gateway, because the rows on the page can still be those of an earlier text. */
export async function openBestResult() {
  find();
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
  search.addEventListener("input", () => {
    clearTimeout(typing);
    if (!MAY_END_IN_PASSWORD.test(search.value)) typing = window.setTimeout(find, TYPING_MS);
  });
}
