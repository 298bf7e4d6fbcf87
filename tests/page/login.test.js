// Logs in with Chromium at oidc-provider, through two replicas of the gateway behind a load balancer.
// The tests build on each other.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import net from "node:net";
import { after, test } from "node:test";

import Provider from "oidc-provider";

import { launch, shows } from "./browser.js";
import { Gateway, PATIENCE_MS, eventually, startBackend } from "./gateway.js";
import { Authority, DAY, ingress, secret, service } from "./objects.js";

/** @typedef {import("./browser.js").Page} Page */

const HOST = "shop.localhost";
const GROUPS = Array.from({ length: 100 }, (_, number) => `department-of-long-names-${number}`.padEnd(40, "x"));
const CLIENT = { "client-id": "shop", "client-secret": "a+b/c", "cookie-secret": randomBytes(32).toString("hex") };

/** @type {(server: net.Server) => Promise<number>} */
async function listen(server) {
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return /** @type {net.AddressInfo} */ (server.address()).port;
}

const replicas = [new Gateway(), new Gateway()];
const authority = new Authority(replicas[0].folder);
let current = replicas[0];
/** @type {Set<net.Socket>} */
const connections = new Set();
const balancer = net.createServer((client) => {
  const replica = net.connect(current.ports.https, "127.0.0.1");
  for (const [from, to] of [
    [client, replica],
    [replica, client],
  ]) {
    connections.add(from.unref());
    from.on("error", () => to.destroy()).pipe(to);
  }
});
const site = `https://${HOST}:${await listen(balancer)}`;

// On another site than the gateway, so that SameSite applies.
const { "tls.crt": cert, "tls.key": key } = authority.issue("localhost", DAY);
const providerServer = https.createServer({ cert, key });
const issuer = `https://localhost:${await listen(providerServer)}`;
/** @type {Set<string>} */
const disabled = new Set();
let renewals = 0;
const provider = new Provider(issuer, {
  clients: [
    {
      client_id: CLIENT["client-id"],
      client_secret: CLIENT["client-secret"],
      redirect_uris: [`${site}/.portcullis/callback`],
      grant_types: ["authorization_code", "refresh_token"],
    },
  ],
  pkce: { required: () => true },
  claims: { openid: ["sub"], email: ["email", "email_verified"], profile: ["groups"] },
  // A refresh token that is used twice then ends the grant.
  rotateRefreshToken: true,
  findAccount: (_, sub) => {
    const claims = { sub, email: `${sub}@example.com`, email_verified: true, groups: sub === "ann" ? GROUPS : [] };
    return disabled.has(sub) ? undefined : { accountId: sub, claims: () => claims };
  },
});
provider.on("refresh_token.consumed", () => (renewals += 1));
providerServer.on("request", provider.callback());

/** @type {http.IncomingHttpHeaders[]} */
const received = [];
const backend = await startBackend(({ url, headers }, response) => {
  received.push(headers);
  if (url === "/worker.js") {
    response.setHeader("content-type", "text/javascript");
    response.end("addEventListener('fetch', (event) => event.respondWith(fetch(event.request)));");
    return;
  }
  response.end(`${url} for ${headers["x-auth-request-email"]}`);
});
const metadata = { namespace: "shop", name: "login" };
const login = { "oidc-issuer": issuer, "oidc-secret": "login", "oidc-ca-secret": "login" };
const objects = [
  secret("shop", authority.issue(HOST, 60 * DAY)),
  { apiVersion: "v1", kind: "Secret", metadata, stringData: { ...CLIENT, "ca.crt": authority.pem } },
  ...service("shop", [backend.port]),
];
/** @type {(annotations: Record<string, string>) => void} */
const configure = (annotations) =>
  replicas.forEach((it) => it.write("shop", [...objects, ingress("shop", [HOST], { ...login, ...annotations })]));
configure({ "oidc-allow": `email_domain = example.com, groups = ${GROUPS[99]}`, "oidc-pass-groups": "groups" });
await Promise.all(replicas.map((replica) => replica.start()));

// The pages of the provider name a font on the internet, so no other names resolve.
const browser = await launch(
  "--host-resolver-rules=MAP *localhost 127.0.0.1, MAP * ~NOTFOUND",
  "--ignore-certificate-errors",
);
const context = await browser.newContext({ ignoreHTTPSErrors: true });
context.setDefaultTimeout(PATIENCE_MS);
const tabs = [await context.newPage(), await context.newPage()];

after(async () => {
  await browser.close();
  connections.forEach((socket) => socket.destroy());
  providerServer.close().closeAllConnections();
  await Promise.all(replicas.map((replica) => replica.stop()));
});

/**
 * Restarts the current replica, which closes the connections of the browser. Its next ones go to the other replica.
 */
async function restartAndSwitch() {
  const restarted = current;
  const [{ generation }] = (await restarted.api("status")).generations;
  current = replicas[1 - replicas.indexOf(current)];
  restarted.restart();
  await eventually("only the next generation runs", async () => {
    const { generations } = await restarted.api("status").catch(() => ({}));
    return generations?.length === 1 && generations[0].generation > generation;
  });
}

/** @type {(tab: Page, name: string) => Promise<void>} */
async function logIn(tab, name) {
  await tab.bringToFront();
  await tab.fill("[name=login]", name);
  await tab.fill("[name=password]", "any");
  await tab.getByRole("button", { name: "Sign-in" }).click();
  const consent = tab.getByRole("button", { name: "Continue" });
  await consent.or(tab.locator("pre")).waitFor();
  if (await consent.isVisible()) await consent.click();
}

test("two tabs start a login at one replica and end it at the other", async () => {
  await Promise.all(tabs.map((tab, number) => tab.goto(`${site}/page?tab=${number}`)));
  await restartAndSwitch();
  for (const number of [1, 0]) {
    await logIn(tabs[number], "ann");
    await shows(tabs[number], "body", `/page?tab=${number} for ann@example.com`);
  }
});

test("the backend gets 100 groups, and neither it nor a script gets the cookies", async () => {
  assert.ok(received.length >= 2);
  for (const headers of received) {
    assert.deepEqual([headers["x-auth-request-groups"], headers.cookie], [GROUPS.join(","), undefined]);
  }
  assert.equal((await context.cookies(site)).filter(({ name }) => name.includes("session")).length, 2);
  assert.equal(await tabs[0].evaluate(() => document.cookie), "");
});

test("the session holds at the restarted replica, without the provider", async () => {
  await restartAndSwitch();
  const response = await tabs[0].goto(`${site}/again`);
  assert.deepEqual([response?.status(), response?.request().redirectedFrom()], [200, null]);
});

test("behind a service worker, a user without a session gets to the provider and back", async () => {
  await tabs[0].evaluate(async () => {
    await navigator.serviceWorker.register("/worker.js");
    await navigator.serviceWorker.ready;
  });
  await context.clearCookies({ name: /portcullis-session/ });
  const response = await tabs[0].goto(`${site}/offline`);
  await shows(tabs[0], "body", "/offline for ann@example.com");
  assert.ok(response?.fromServiceWorker());
  await tabs[0].evaluate(async () => (await navigator.serviceWorker.ready).unregister());
});

test("a logout ends the session in all tabs and at the provider", async () => {
  await tabs[0].goto(`${site}/.portcullis/logout`);
  await tabs[0].getByRole("button", { name: "Yes, sign me out" }).click();
  await shows(tabs[0], "h1", "Sign-out Success");
  assert.equal(await tabs[1].evaluate(async () => (await fetch("/api")).status), 401);
});

test("a user without the group is denied", async () => {
  await tabs[0].goto(site);
  await logIn(tabs[0], "ben");
  await shows(tabs[0], "body", "403 Forbidden: access denied for your account: its claim groups");
});

test("two tabs keep their session over both replicas, until the provider disables the user", async () => {
  configure({ "oidc-allow": "sub", "oidc-renew-interval": "8s", "oidc-parameters": "prompt=consent" });
  for (const replica of replicas) {
    const rules = async () => JSON.stringify(await replica.api(`explain?url=https://${HOST}/`));
    await eventually("the new rules apply", async () => (await rules()).includes("a user with sub"));
  }
  await tabs[0].goto(site);
  await tabs[0].getByRole("button", { name: "Continue" }).click();
  await shows(tabs[0], "body", "/ for ben@example.com");
  await tabs[1].goto(site);
  const statuses = () => {
    current = replicas[1 - replicas.indexOf(current)];
    connections.forEach((socket) => socket.destroy());
    const status = (/** @type {string} */ path) =>
      fetch(path).then(
        (response) => response.status,
        () => 0,
      );
    return Promise.all(tabs.map((tab, number) => tab.evaluate(status, `/api/${number}`)));
  };
  await eventually("three renewals", async () => {
    assert.ok((await statuses()).every((status) => status === 200 || status === 0));
    return renewals >= 3;
  });
  disabled.add("ben");
  await eventually("the end of the session", async () => (await statuses()).every((status) => status === 401));
});
