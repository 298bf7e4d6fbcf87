// Client libraries in Chromium call a gRPC service from a page of another origin.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createHash, X509Certificate } from "node:crypto";
import fs from "node:fs";
import path from "node:path";
import { after, before, describe, test } from "node:test";

import { status } from "@grpc/grpc-js";
import { buildSync } from "esbuild";
import { chromium } from "playwright-core";

import { Gateway, reservePort, startBackend as startPageServer } from "../../tests/page/gateway.js";
import { FAILURE, signals, startBackend } from "./backend.js";

const HOST = "rpc.localhost";
const LIBRARIES = ["connect-web, binary", "grpc-web, text"];

const script = buildSync({ entryPoints: ["page.js"], bundle: true, write: false, globalName: "bundle" }).outputFiles[0]
  .text;
const pageServer = await startPageServer((_, response) => response.setHeader("content-type", "text/html").end());
const backend = await startBackend();
const gateway = new Gateway({ "use-http3": true });
after(async () => {
  await gateway.stop();
  backend.stop();
  pageServer.stop();
});

const keyHash = writeCertificate();
const sites = {
  [HOST]: { to: backend.port, "backend-protocol": "GRPC", "enable-cors": true },
  [`${HOST}/test.Service/Denied`]: { "allowlist-source-range": "192.0.2.0/24" },
  [`${HOST}/test.Service/Down`]: { to: await reservePort(), "wait-for-backend": "0s" },
};
gateway.write("sites", [{ kind: "Sites", sites }]);
await gateway.start();
const authority = `${HOST}:${gateway.ports.https}`;

/** Chromium's flags for each protocol. */
const PROTOCOLS = {
  "http/1.1": ["--disable-quic", "--disable-http2"],
  h2: ["--disable-quic"],
  h3: [`--origin-to-force-quic-on=${authority}`],
};

/** Returns the hash of the public key, by which Chromium trusts the certificate. */
function writeCertificate() {
  const file = path.join(gateway.folder, "site/rpc");
  const names = ["-subj", "/CN=rpc", "-addext", `subjectAltName=DNS:${HOST}`, "-addext", "basicConstraints=CA:FALSE"];
  execFileSync("openssl", ["req", "-x509", "-noenc", "-keyout", `${file}.key`, "-out", `${file}.crt`, ...names], {
    stdio: "pipe",
  });
  const { publicKey } = new X509Certificate(fs.readFileSync(`${file}.crt`));
  return createHash("sha256")
    .update(publicKey.export({ type: "spki", format: "der" }))
    .digest("base64");
}

/** @param {string[]} flags */
async function openPage(flags) {
  const candidates = (process.env.PATH ?? "").split(path.delimiter).map((folder) => path.join(folder, "chromium"));
  const browser = await chromium.launch({
    executablePath: candidates.find(fs.existsSync),
    args: [
      "--disable-gpu",
      `--ignore-certificate-errors-spki-list=${keyHash}`,
      `--host-resolver-rules=MAP ${HOST} 127.0.0.1`,
      ...flags,
    ],
  });
  const page = await browser.newPage();
  await page.goto(`http://127.0.0.1:${pageServer.port}/`);
  await page.addScriptTag({ content: script });
  await page.exposeFunction("onMessage", () => signals.emit("continue"));

  /** @type {Set<string | undefined>} */
  const protocols = new Set();
  const tools = await page.context().newCDPSession(page);
  tools.on(
    "Network.responseReceived",
    ({ type, response }) => ["Fetch", "XHR"].includes(type) && protocols.add(response.protocol),
  );
  await tools.send("Network.enable");
  return { browser, page, protocols };
}

/**
 * Runs in the page.
 * @param {import("./page.js").Call & { library: string }} call
 */
async function callInPage(call) {
  const { bundle, onMessage } = /** @type {any} */ (globalThis);
  /** @type {string[]} */
  const messages = [];
  /** @type {import("./page.js").Library} */
  const library = bundle.LIBRARIES[call.library];
  const { code, details, trailers } = await library(call, (text) => {
    messages.push(text);
    onMessage();
  });
  return { result: { messages, code, details }, trailers };
}

for (const [protocol, flags] of Object.entries(PROTOCOLS)) {
  describe(protocol, () => {
    /** @type {Awaited<ReturnType<typeof openPage>>} */
    let opened;
    before(async () => (opened = await openPage(flags)));
    after(async () => {
      await opened.browser.close();
      assert.deepEqual([...opened.protocols], [protocol]);
    });

    for (const library of LIBRARIES) {
      /** @type {(method: string, text: string, streams?: boolean) => ReturnType<typeof callInPage>} */
      const call = (method, text, streams = false) =>
        opened.page.evaluate(callInPage, { library, origin: `https://${authority}`, method, text, streams });

      describe(library, () => {
        // The lengths cover each padding of base64, and a message of many frames.
        test("a unary call returns its message", async () => {
          for (const text of ["", "a", "ab", "abc", "0123456789".repeat(30_000)]) {
            const { result } = await call("Echo", text);
            assert.deepEqual(result, { messages: [text], code: status.OK, details: "" });
          }
        });

        test("trailing metadata arrives", async () => {
          const { trailers } = await call("Echo", "a");
          assert.equal(trailers["x-cost"], "7");
        });

        test("a trailers-only error has its status and message", async () => {
          const { result } = await call("Fail", "a");
          assert.deepEqual(result, { messages: [], ...FAILURE });
        });

        test("an error after messages has its status, message and metadata", async () => {
          const { result, trailers } = await call("SplitAndFail", "a bb ccc", true);
          assert.deepEqual(result, { messages: ["a", "bb", "ccc"], ...FAILURE });
          assert.equal(trailers["x-cost"], "2");
        });

        test("a stream's first message arrives before the backend sends the second", async () => {
          for (const text of ["a", "ab", "abc"]) {
            const { result } = await call("Wait", text, true);
            assert.deepEqual(result, { messages: [text, "second"], code: status.OK, details: "" });
          }
        });

        // The libraries also derive a code from an HTTP status, so only the message proves a gRPC error.
        test("a refusal by an allowlist is a gRPC error", async () => {
          const { result } = await call("Denied", "a");
          assert.match(result.details, /access denied for your address/);
          assert.equal(result.code, status.PERMISSION_DENIED);
        });

        test("an unreachable backend is a gRPC error", async () => {
          const { result } = await call("Down", "a");
          assert.equal(result.details, "upstream_connect_refused");
          assert.equal(result.code, status.UNAVAILABLE);
        });
      });
    }
  });
}
