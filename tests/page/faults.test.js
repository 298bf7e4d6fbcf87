// Breaks a running site in several ways. Clients must get each fault, and the page must name it with its repair.
// The tests build on each other.

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";

import { DESKTOP, PHONE, assertAccessible, openPage, screenshot, shows } from "./browser.js";
import { eventually } from "./gateway.js";
import { DAY, denyAll, ingress } from "./objects.js";
import { startSite } from "./site.js";

const { gateway, backend, searchBackend, newClient, certify, expire, stop } = await startSite();
const { browser, page, faults } = await openPage(gateway.url);

afterEach(() => assert.deepEqual(faults.splice(0), []));
after(async () => {
  await browser.close();
  await stop();
});

/** @param {string} place */
const visit = (place) => page.goto(`${gateway.url}#/${place}`);

/**
 * Follows an operator from the list of hosts to the repair.
 * @param {string} host
 * @param {{ clientsGet: number | string, symptom: string, cause: string, repair: string }} expected
 */
async function assertReported(host, { clientsGet, symptom, cause, repair }) {
  await eventually(`clients get ${clientsGet}`, async () => (await gateway.request(newClient, host)) === clientsGet);
  await visit("");
  await shows(page, "tr.fails", host, symptom, cause);
  await page.locator("[data-row]", { hasText: host }).click();
  await shows(page, ".verdict", `${symptom} since`, cause);
  await shows(page, "section", /^How to fix/, repair);
  await shows(page, ".explained", cause);
  await shows(page, ".changes li", "Host fails", symptom);
}

test("a healthy site is one sentence without color", async () => {
  await shows(page, "h1", "All 9 hosts work and the next certificate expires in 24 days.");
  assert.equal(await page.locator("h1, #hosts").locator(".warn, .fails, .degraded").count(), 0);
  await visit("host/api.example.com");
  await shows(page, ".verdict", "Works. Valid certificate, 73 days left.");
  await shows(page, ".routes", "HTTPRoute api/web", `127.0.0.1:${backend.port}`);
  await shows(page, "section", /^Certificate/, "Example CA", "api/tls");
  certify("blog", 5.5 * DAY);
});

test("a certificate expires", async () => {
  await expire("legacy");
  await assertReported("legacy.example.com", {
    clientsGet: "CERT_HAS_EXPIRED",
    symptom: "Expired certificate",
    cause: "The certificate in Secret legacy/tls expired on",
    repair: "legacy-tls.yaml",
  });
  await visit("problems");
  await shows(page, ".problem", "CertificateExpiring", "expires on");
  assert.doesNotMatch(await page.innerText("main"), /\dT\d\d:\d\d/, "all dates have one format");
  await visit("");
  await shows(page, "h1", "legacy.example.com fails and 1 certificate expires this week.");
  await page.getByRole("link", { name: "1 certificate expires this week" }).click();
  await shows(page, "tbody:first-of-type", "Not valid", "Expired", "legacy/tls");
});

test("a policy denies all clients", async () => {
  gateway.write("policy", [denyAll("reports")]);
  await assertReported("reports.example.com", {
    clientsGet: 403,
    symptom: "403 response",
    cause: "AuthorizationPolicy reports/deny-all blocks access to Service reports/web",
    repair: "Allow this host's clients in AuthorizationPolicy reports/deny-all",
  });
  await shows(page, "section", /^Denied clients/, "policy reports/deny-all", "127.0.0.0/24");
});

test("a Secret is removed", async () => {
  gateway.remove("pay-tls");
  await assertReported("pay.example.com", {
    clientsGet: "DEPTH_ZERO_SELF_SIGNED_CERT",
    symptom: "Fake certificate",
    cause: "Secret pay/tls does not exist.",
    repair: "Put a valid certificate and its key into Secret pay/tls",
  });
  await page.getByRole("button", { name: "Copy" }).click();
  const clipboard = () => page.evaluate(() => navigator.clipboard.readText());
  await eventually("the repair is copied", async () => (await clipboard()).includes("{ name: tls, namespace: pay }"));
});

test("an endpoint stops", async () => {
  searchBackend.stop();
  const address = `127.0.0.1:${searchBackend.port}`;
  await assertReported("search.example.com", {
    clientsGet: 502,
    symptom: "502 response",
    cause: `Endpoint ${address} of Service search/web accepts no connections`,
    repair: `Start the backend at ${address}`,
  });
  await shows(page, ".endpoints li", address, "accepts no connections since");
  await shows(page, "section", /^Recent errors/, "upstream_connect_refused");
});

test("the charts show the errors, and the keyboard reads them", async () => {
  await shows(page, ".readings .bad", "5xx");
  await shows(page, ".plot circle.bad");
  await page.locator("#time:not([min='0'])").press("ArrowLeft");
  await page.locator(".plot .cursor").first().waitFor({ state: "attached" });
  assert.match((await page.getAttribute("#time", "aria-valuetext")) ?? "", /Requests 2xx [\d.]+\/.*Server errors 5xx/);
});

test("each view is accessible in light, in dark and on a phone", async () => {
  const views = [
    ["hosts", "", "4 hosts fail"],
    ["host", "host/search.example.com", "Denied clients"],
    ["problems", "problems", "Host and port problems"],
    ["certificates", "certificates", "Within 7 days"],
    ["explain", "?q=https://pay.example.com/cart", "What happens to this URL"],
    ["changes", "changes", "Restarts"],
    ["gateway", "gateway", "Sources"],
  ];
  for (const [name, place, text] of views) {
    await visit(place);
    await shows(page, "main", text);
    await page.focus("main");
    await page.setViewportSize(PHONE);
    await page.emulateMedia({ colorScheme: "dark" });
    await assertAccessible(page);
    await screenshot(page, `${name}-phone`, true);
    await page.setViewportSize(DESKTOP);
    await page.evaluate(() => scrollTo(0, 0));
    await screenshot(page, `${name}-dark`);
    await page.emulateMedia({ colorScheme: "light" });
    await assertAccessible(page);
    await screenshot(page, name, name === "host");
  }
});

test("the keyboard reaches a failing host and explains a URL", async () => {
  await page.keyboard.press("b");
  await shows(page, "[aria-pressed=true]", "Broken only");
  assert.equal(await page.locator("[data-row]").count(), 4);
  await shows(page, "tr.group", "Failing", "Clients see", "Endpoints");
  const second = await page.locator("[data-row]").nth(1).innerText();
  for (const key of ["j", "j", "Enter"]) await page.keyboard.press(key);
  await shows(page, "h1", second);
  await page.keyboard.press("Escape");
  await shows(page, "[data-row]:focus", second);

  await page.keyboard.press("/");
  await page.keyboard.insertText("http://shop.example.com/cart");
  await shows(page, ".explained", "308 Permanent Redirect to https://shop.example.com/cart");
  await page.keyboard.press("Enter");
  await shows(page, "h1", /^shop\.example\.com$/);
  await page.getByLabel("URL", { exact: true }).fill("https://shpo.example.com/");
  await page.keyboard.press("Enter");
  await shows(page, ".explained", "No Ingress or route has the host shpo.example.com", "404 Not Found");
});

test("markup in objects and links stays text", async () => {
  const markup = "<b id=injected>bold</b>";
  gateway.write("wiki", [ingress("wiki", ["wiki.example.com"], { "proxy-body-size": markup })]);
  await eventually("a diagnostic", async () => (await gateway.api("problems?q=injected")).diagnostics.length > 0);
  await visit(`?q=${encodeURIComponent(markup)}`);
  await shows(page, ".problem", markup);
  await shows(page, "#hosts", markup);
  assert.equal(await page.locator("#injected").count(), 0);
  await assert.rejects(
    page.evaluate((text) => (document.body.innerHTML = text), markup),
    /TrustedHTML/,
  );
  await eventually("the browser reports the violation", async () => faults.pop());
});

test("an open page reports a repair and keeps the changes after a restart", async () => {
  await visit("changes");
  certify("pay", 80 * DAY);
  await eventually("the repair", async () => (await gateway.request(newClient, "pay.example.com")) === 200);
  await shows(page, "main", "Host works again");
  gateway.restart();
  await shows(page, "main", /Workers restarted.*Host works again.*Certificate removed.*Gateway started/);
  await shows(page, "[role=status]", "3 hosts fail");
});

test("the last state stays visible while the gateway is down", async () => {
  await gateway.stop();
  await shows(page, "[role=alert]", "The gateway is not responding");
  await shows(page, "main", "Workers restarted");
  await assertAccessible(page);
});
