// The fragment of the URL holds the whole state of a view, so that each one can be shared as a link.

/** @returns {Place} */
export function place() {
  const [path, query] = location.hash.slice(1).split("?");
  const [view = "", name = ""] = path.split("/").filter(Boolean);
  return { view, name, query: Object.fromEntries(new URLSearchParams(query)) };
}

/**
 * Leaves out empty values, and repeats the parameter for each item of a list.
 * @param {Query} query
 */
export function queryString(query) {
  const pairs = Object.entries(query).flatMap(([name, values]) =>
    [values].flat().flatMap((value) => (value ? [[name, String(value)]] : [])),
  );
  return pairs.length > 0 ? `?${new URLSearchParams(pairs)}` : "";
}

/** @type {(path: string, query?: Query) => string} */
export const link = (path, query = {}) => `#/${path}${queryString(query)}`;

/** @type {(host: string, query?: Query) => string} */
export const hostLink = (host, query) => link(`host/${host}`, query);

/**
 * Shows a view, or refreshes it if it is the current one.
 * @param {string} target
 */
export function go(target, { replace = false } = {}) {
  if (target === location.hash) dispatchEvent(new HashChangeEvent("hashchange"));
  else if (replace) location.replace(target);
  else location.hash = target;
}
