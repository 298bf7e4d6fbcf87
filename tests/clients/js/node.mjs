// Node as a client of the gateway: NODE_EXTRA_CA_CERTS=CA-FILE node node.mjs BASE-URL. Names each scenario that fails
// and exits with 1.
import { once } from "node:events";
import http2 from "node:http2";
import { Readable } from "node:stream";
import tls from "node:tls";
import { readFileSync } from "node:fs";
import { runAll } from "./scenarios.js";

const base = process.argv[2];
// Shared, because creating one for each connection blocks all requests while the sessions reconnect.
const secureContext = tls.createSecureContext({ ca: readFileSync(process.env.NODE_EXTRA_CA_CERTS ?? "") });

/** @type {import("./scenarios.js").Send} */
async function sendByFetch(path, { method, cookies = [], body, signal } = {}) {
  const headers = cookies.length > 0 ? { cookie: cookies.join("; ") } : undefined;
  // `duplex` is missing in the types of the DOM.
  const options = /** @type {RequestInit} */ ({ method, headers, body, signal, duplex: "half" });
  const response = await fetch(base + path, options);
  return { status: response.status, sha256: response.headers.get("x-sha256"), body: response.body ?? Readable.from([]) };
}

/**
 * One connection, and the next one when the gateway has ended it.
 * @returns {import("./scenarios.js").Send}
 */
function connectByHttp2() {
  /** @type {http2.ClientHttp2Session | undefined} */
  let session;
  return async (path, { method = "GET", cookies = [], body, signal } = {}) => {
    if (!session || session.closed || session.destroyed) {
      session = http2.connect(base, { secureContext });
      // Requests of the session report the error, too.
      session.on("error", () => {});
    }
    const headers = { ":path": path, ":method": method, ...(cookies.length > 0 && { cookie: cookies }) };
    const stream = session.request(headers, { signal, endStream: !body });
    if (body) Readable.from(body instanceof Uint8Array ? [body] : body).pipe(stream);
    const [fields] = await once(stream, "response");
    return { status: fields[":status"], sha256: fields["x-sha256"], body: stream };
  };
}

// Enough clients that a restart finds some between two requests.
const failures = await runAll({ fetch: () => sendByFetch, http2: connectByHttp2 }, 40);
failures.forEach((failure) => console.log(failure));
process.exit(failures.length > 0 ? 1 : 0);
