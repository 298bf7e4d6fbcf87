// Requests to the JSON API. Paths are relative, so that the page also works behind a proxy with a path prefix.

import { withPlainTimes } from "./format.js";
import { queryString } from "./place.js";

const TIMEOUT_MS = 15_000;
/** With the pause between probes, a frozen gateway shows within 4 s. */
const PROBE_TIMEOUT_MS = 3000;
/** The fields that hold sentences. */
const PROSE = ["message", "text", "detail"];

/** The gateway cannot answer this question; the message says why. */
export class Rejection extends Error {}

/**
 * @template {keyof Answers} Path
 * @param {Path} path
 * @param {Query} [query]
 * @returns {Promise<Answers[Path]>}
 */
export async function read(path, query = {}) {
  const options = { signal: AbortSignal.timeout(TIMEOUT_MS) };
  // A request to explain can hold credentials, and a proxy in front of the admin port logs URLs.
  const response = await (path === "explain"
    ? fetch("api/v1/explain", { ...options, headers: { "Portcullis-Query": queryString(query).slice(1) } })
    : fetch(`api/v1/${path}${queryString(query)}`, options));
  if (response.ok) return JSON.parse(await response.text(), reviveProse);
  if (
    [400, 404].includes(response.status) ||
    (["explain", "host", "issuance"].includes(path) && response.status === 503)
  )
    throw new Rejection(await response.text());
  throw new Error(`status ${response.status}`);
}

/** The readiness probe costs the gateway next to nothing, and does not queue behind slow requests to the API. */
export async function isReady() {
  const response = await fetch("readyz", { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) });
  return (await response.text()).trim() === "ready";
}

/** @type {(field: string, value: unknown) => unknown} */
function reviveProse(field, value) {
  return PROSE.includes(field) && typeof value === "string" ? withPlainTimes(value) : value;
}

/**
 * For `catch`: makes a rejection a value and throws other errors again.
 * @param {unknown} error
 */
export function rejection(error) {
  if (error instanceof Rejection) return error;
  throw error;
}
