// The request that the user has typed. It can hold credentials, so it stays in memory, and the page's own URL only
// gets a public form of it.

/** The public form of a text in which the credentials cannot be told from the rest. */
const HIDDEN = "https://";

let typed = { publicUrl: "", url: "", headers: /** @type {string[]} */ ([]) };

/**
 * Replaces the typed request, and returns its public URL.
 * @param {string} url
 * @param {string[]} headers
 */
export function remember(url, headers, { isComplete = true } = {}) {
  // The host and port in `https://ann:1234` turn into a user and a password if `@` follows.
  const mayEndInPassword = !isComplete && parse(`${url}@next`)?.host === "next";
  typed = { publicUrl: mayEndInPassword ? HIDDEN : withoutCredentials(url), url, headers };
  return typed.publicUrl;
}

/**
 * Returns the request that a public URL stands for. The headers of one URL never apply to another.
 * @param {string} publicUrl
 */
export function recall(publicUrl) {
  return publicUrl === typed.publicUrl ? typed : { url: publicUrl, headers: [] };
}

/** @param {string} text */
function withoutCredentials(text) {
  const url = parse(text);
  if (!url) return HIDDEN;

  url.username = "";
  url.password = "";
  // OAuth puts tokens into the fragment, or into this parameter (RFC 6750, section 2.3).
  url.hash = "";
  if (url.searchParams.has("access_token")) url.searchParams.set("access_token", "hidden");
  return url.href;
}

/** @param {string} text the scheme defaults to https */
function parse(text) {
  return URL.parse(/^\w+:\/\//.test(text) ? text : `https://${text}`);
}
