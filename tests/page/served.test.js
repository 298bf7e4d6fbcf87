// Besides hosts, the page shows ports, listeners, TCP services, weights, access rules and what clients negotiate.

import assert from "node:assert/strict";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import https from "node:https";
import net from "node:net";
import { after, afterEach, test } from "node:test";

import { DESKTOP, PHONE, assertAccessible, launch, openPage, screenshot, shows } from "./browser.js";
import { Gateway, reservePort, startBackend } from "./gateway.js";
import { Authority, DAY, NEW_RSA_KEY, httpRoute, ingress, secret, service } from "./objects.js";

const gateway = new Gateway();
const authority = new Authority(gateway.folder);
const [backend, database] = [await startBackend(), await startBackend()];
const [databasePort, cachePort] = [await reservePort(), await reservePort()];

for (const name of ["shop", "api"]) {
  const certificate = secret(name, authority.issue(`${name}.example.com`, 60 * DAY));
  gateway.write(`${name}-service`, [certificate, ...service(name, [backend.port])]);
}
const access = { "allowlist-source-range": "10.0.0.0/8", "auth-type": "basic", "auth-secret": "users", satisfy: "any" };
const users = { auth: "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=" };
const canary = ingress("shop", ["shop.example.com"], {
  canary: "true",
  "canary-weight": "10",
  "canary-by-cookie": "beta",
});
gateway.write("shop", [
  ingress("shop", ["shop.example.com"], access),
  { apiVersion: "v1", kind: "Secret", metadata: { namespace: "shop", name: "users" }, stringData: users },
  ...[canary, ...service("shop", [backend.port])].map((it) =>
    JSON.parse(JSON.stringify(it).replaceAll('"web"', '"next"')),
  ),
]);
gateway.write("api", httpRoute("api", "api.example.com"));
const data = { [databasePort]: "database/web:80", [cachePort]: "cache/web:80" };
gateway.write("tcp", [
  { apiVersion: "v1", kind: "ConfigMap", metadata: { namespace: "edge", name: "tcp" }, data },
  ...service("database", [database.port]),
  ...service("cache", [backend.port]),
]);
await gateway.start("--tcp-services-configmap=edge/tcp");
const { browser, page, faults } = await openPage(gateway.url);
const client = new http.Agent({ keepAlive: true });
const traffic = setInterval(() => gateway.request(client, "shop.example.com"), 100);

afterEach(() => assert.deepEqual(faults.splice(0), []));
after(async () => {
  clearInterval(traffic);
  await browser.close();
  await gateway.stop();
});

/** @param {string} name */
async function assertAccessibleEverywhere(name) {
  await page.setViewportSize(PHONE);
  await assertAccessible(page);
  await screenshot(page, `${name}-phone`, true);
  await page.setViewportSize(DESKTOP);
  await assertAccessible(page);
  await screenshot(page, name, true);
}

test("a route shows its weights and who may enter", async () => {
  await shows(page, "tr.works", "shop.example.com", "address or password");
  await page.locator("[data-row]", { hasText: "shop.example.com" }).click();
  await shows(page, ".routes li", "90% shop/web:80");
  await shows(page, ".routes li", "10% shop/next:80", "canary (also by cookie beta)");
  await shows(page, ".access", /One of these is enough.*10\.0\.0\.0\/8.*password/);
  assert.equal(await page.locator(".access").count(), 1);
  await assertAccessibleEverywhere("routes");
});

test("charts have a scale and fill their width from the first sample on", async () => {
  await shows(page, "#charts", "Since startup");
  await shows(page, ".plot .scale", /^[\d.]+\/s$/);
  const [plot, line] = await Promise.all([".plot", ".plot .line"].map((it) => page.locator(it).first().boundingBox()));
  assert.ok(plot && line && line.width >= plot.width - 1, JSON.stringify([plot, line]));
});

test("plots stay in one row if a reading is long", async () => {
  const tops = await page.evaluate(() => {
    const reading = Object.assign(document.createElement("span"), { innerText: "p99 1,000 ms" });
    document.querySelector(".readings")?.append(reading);
    return [...document.querySelectorAll(".plot")].slice(0, 2).map((plot) => plot.getBoundingClientRect().top);
  });
  assert.equal(tops[0], tops[1]);
});

test("a TCP service without a reachable endpoint leads to its repair", async () => {
  database.stop();
  await once(net.connect(databasePort, "127.0.0.1").resume(), "close");
  await page.goto(`${gateway.url}#/`);
  await shows(page, "h1", `All 2 hosts work and TCP port ${databasePort} fails`);
  await shows(page, "section", /^TCP and UDP services 2/, "database/web:80", "cache/web:80");
  await assertAccessibleEverywhere("services");
  await page.locator("h1 a.bad").click();
  await shows(page, ".ports tr", String(gateway.ports.https), "Gateway api/web/https", "1 host");
  await shows(page, ".ports tr", String(gateway.ports.admin), "admin-port");
  await assertAccessibleEverywhere("ports");
  await page.getByRole("link", { name: "How to fix" }).click();
  await shows(page, ".problem", `TCP port ${databasePort}`, `Start the backend at 127.0.0.1:${database.port}`);
});

test("the row of a host shows a configuration error, and how access differs", async () => {
  const open = JSON.stringify(ingress("shop", ["shop.example.com"], { "proxy-read-timeout": "soon" }));
  gateway.write("open", [JSON.parse(open.replace('"web"', '"open"').replace('"/"', '"/open"'))]);
  await page.goto(`${gateway.url}#/`);
  await shows(page, "tr", "shop.example.com", "access by route: open; address or password", "configuration error");
  assert.equal(await page.locator(".tag.bad").count(), 1);
});

test("the counts of handshakes show what Chromium and an old client have negotiated", async () => {
  await page.goto(`${gateway.url}#/tls`);
  await shows(page, ".lead", "No handshake has completed since");

  const visitor = await launch("--host-resolver-rules=MAP api.example.com 127.0.0.1", "--no-proxy-server");
  const tab = await visitor.newPage({ ignoreHTTPSErrors: true });
  await tab.goto(`https://api.example.com:${gateway.ports.https}/`);
  await visitor.close();
  await gateway.request(new https.Agent({ maxVersion: "TLSv1.2", rejectUnauthorized: false }), "shop.example.com");

  await page.reload();
  await shows(page, ".handshakes tbody tr:first-child", /^shop\.example\.com1 handshake110%/);
  await shows(page, ".handshakes tr", /^api\.example\.com.*0100%/);
  await assertAccessibleEverywhere("tls");
  await page.getByRole("link", { name: "api.example.com" }).click();
  await shows(page, "section", /^TLS handshakes/, "100% post-quantum", "TLSv1.3", "X25519MLKEM768", "ECDSA P-256");
});

test("a host shows each of its certificates, and the list their key types and addresses", async () => {
  const host = "blog.example.com";
  const rsa = secret("blog", authority.issue(host, 30 * DAY, { newKey: NEW_RSA_KEY }));
  gateway.write("blog-service", [
    secret("blog", authority.issue(host, 60 * DAY)),
    { ...rsa, metadata: { namespace: "blog", name: "rsa" } },
    ...service("blog", [backend.port]),
  ]);
  const blog = JSON.parse(JSON.stringify(ingress("blog", [host])));
  gateway.write("blog", [blog]);
  await page.goto(`${gateway.url}#/host/${host}`);
  await shows(page, "section", /^Certificate ECDSA P-256/, "blog/tls");

  const address = Object.values(authority.issue("192.0.2.7", 5 * DAY)).join("");
  fs.writeFileSync(`${gateway.folder}/site/address.pem`, address);
  blog.spec.tls.push({ hosts: [host], secretName: "rsa" });
  gateway.write("blog", [blog]);
  await shows(page, ".changes li", "Certificate added", "blog/rsa: RSA");
  await shows(page, "main", /29 days left.*Certificate RSA.*blog\/rsa.*Certificate ECDSA P-256.*blog\/tls/);
  await assertAccessibleEverywhere("two-certificates");
  /** @type {Overview} */
  const { expiring } = await gateway.api("overview");
  assert.equal(expiring.filter((certificate) => certificate.host === host).length, 2);

  await page.goto(`${gateway.url}#/certificates`);
  await shows(page, "section", /^Valid certificates by expiry week/);
  await shows(page, ".certificates tr", host, "RSA");
  await shows(page, ".certificates tr", "192.0.2.7", "ECDSA P-256");
  await assertAccessibleEverywhere("key-types");
});
