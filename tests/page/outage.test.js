// A gateway that starts, freezes or stops never looks current. The page's clock moves only when a test advances it.

import assert from "node:assert/strict";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import { after, test } from "node:test";

import { PHONE, assertAccessible, launch, screenshot, shows } from "./browser.js";
import { Gateway, PATIENCE_MS, eventually, startBackend } from "./gateway.js";
import { ingress, service } from "./objects.js";

/** @typedef {import("./browser.js").Page} Page */

const browser = await launch();
after(() => browser.close());

/** @param {string} url */
async function openPaused(url) {
  const page = await browser.newPage({ viewport: PHONE });
  page.setDefaultTimeout(PATIENCE_MS);
  await page.clock.install({ time: 0 });
  await page.clock.pauseAt(3_600_000);
  await page.goto(url);
  return page;
}

/** @param {Page} page */
const icon = (page) => page.getAttribute("#icon", "href");

/** @type {(page: Page, title: string) => Promise<void>} */
function runUntilTitle(page, title) {
  return eventually(title, async () => {
    await page.clock.runFor(500);
    return (await page.title()) === `${title} · Portcullis`;
  });
}

/** @type {(page: Page, healthyIcon: string | null) => Promise<void>} */
async function assertOutageAfterFiveSeconds(page, healthyIcon) {
  for (let step = 0; step < 50; step++) await page.clock.runFor(100);
  await shows(page, "[role=alert]", "The gateway is not responding", "Showing data from");
  assert.equal(await page.title(), "No response · Portcullis");
  assert.notEqual(await icon(page), healthyIcon);

  const notice = await page.locator("[role=alert]").boundingBox();
  assert.ok((await page.evaluate(() => scrollY)) > PHONE.height);
  assert.ok(notice && notice.y >= 0 && notice.y + notice.height <= PHONE.height, JSON.stringify(notice));
}

test("a scrolled page shows that the gateway freezes, continues and stops", async (context) => {
  const gateway = new Gateway();
  context.after(() => gateway.stop());
  const hosts = Array.from({ length: 60 }, (_, index) => `app-${index}.example.com`);
  const plain = JSON.parse(JSON.stringify(ingress("apps", hosts)));
  delete plain.spec.tls;
  gateway.write("apps", [plain, ...service("apps", [(await startBackend()).port])]);
  await gateway.start();
  const { pid } = await gateway.api("status");

  const page = await openPaused(gateway.url);
  await shows(page, "h1", "All 60 hosts work");
  const healthyIcon = await icon(page);
  await page.locator("footer").scrollIntoViewIfNeeded();

  process.kill(pid, "SIGSTOP");
  try {
    await assertOutageAfterFiveSeconds(page, healthyIcon);
    await screenshot(page, "frozen-phone");
  } finally {
    process.kill(pid, "SIGCONT");
  }
  await runUntilTitle(page, "All 60 hosts work.");
  assert.equal(await icon(page), healthyIcon);
  assert.ok(await page.locator("[role=alert]").isHidden());

  // Only the API hangs. The readiness probe still answers.
  const released = Promise.withResolvers();
  await page.route("**/api/v1/**", (route) => released.promise.then(() => route.continue()));
  await page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
  await assertOutageAfterFiveSeconds(page, healthyIcon);
  released.resolve(null);
  await runUntilTitle(page, "All 60 hosts work.");

  await gateway.stop();
  await assertOutageAfterFiveSeconds(page, healthyIcon);
});

test("each view says that the gateway is starting", async (context) => {
  // An API server without objects, which responds only after the event.
  const apiServer = new http.Server().listen(0, "127.0.0.1").unref();
  const opened = once(apiServer, "open");
  apiServer.on("request", async (_, response) => {
    await opened;
    response.end(JSON.stringify({ kind: "List", metadata: { resourceVersion: "1" }, items: [] }));
  });
  await once(apiServer, "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (apiServer.address());

  const gateway = new Gateway({ source: "kubernetes", kubeconfig: "kubeconfig" });
  context.after(() => gateway.stop());
  const kubeconfig = {
    "current-context": "test",
    contexts: [{ name: "test", context: { cluster: "test", user: "test" } }],
    clusters: [{ name: "test", cluster: { server: `http://127.0.0.1:${port}` } }],
    users: [{ name: "test", user: {} }],
  };
  fs.writeFileSync(`${gateway.folder}/kubeconfig`, JSON.stringify(kubeconfig));
  await gateway.startUnready();
  assert.equal((await fetch(`${gateway.url}api/v1/host?name=shop.example.com`)).status, 503);

  for (const view of ["", "ports", "problems", "certificates", "changes", "gateway", "tls"]) {
    const page = await openPaused(`${gateway.url}#/${view}`);
    await shows(page, "[role=alert]", "The gateway is starting: waiting for the first list of");
    assert.equal(await page.title(), "Starting · Portcullis");
    await page.close();
  }

  const page = await openPaused(`${gateway.url}#/host/shop.example.com`);
  await shows(page, "h1", "The gateway is starting");
  const startingIcon = await icon(page);
  await screenshot(page, "starting-phone");
  await page.clock.resume();
  await assertAccessible(page);

  apiServer.emit("open");
  await runUntilTitle(page, "shop.example.com");
  assert.notEqual(await icon(page), startingIcon);
});
