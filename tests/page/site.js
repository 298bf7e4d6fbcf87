// A healthy site with nine hosts and steady traffic, to be broken by its user.

import https from "node:https";
import { setTimeout as sleep } from "node:timers/promises";

import { Gateway, eventually, startBackend } from "./gateway.js";
import { Authority, DAY, httpRoute, ingress, secret, service } from "./objects.js";

const DAYS_LEFT = { shop: 61, pay: 45, search: 80, legacy: 30, reports: 52, api: 73, blog: 24, docs: 38, wiki: 66 };

export async function startSite() {
  const gateway = new Gateway();
  const authority = new Authority(gateway.folder);
  const backend = await startBackend((_, response) => setTimeout(() => response.end("ok"), 8 / (Math.random() + 0.05)));
  const searchBackend = await startBackend();

  /** @type {(name: string, secondsLeft: number, lifetime?: number) => void} */
  const certify = (name, secondsLeft, lifetime) =>
    gateway.write(`${name}-tls`, [secret(name, authority.issue(`${name}.example.com`, secondsLeft, { lifetime }))]);

  for (const [name, days] of Object.entries(DAYS_LEFT)) {
    const host = `${name}.example.com`;
    gateway.write(name, name === "api" ? httpRoute(name, host) : [ingress(name, [host])]);
    gateway.write(`${name}-service`, service(name, [name === "search" ? searchBackend.port : backend.port]));
    certify(name, (days + 0.5) * DAY);
  }
  await gateway.start();

  /** Verifies the certificate for each request. */
  const newClient = new https.Agent({ ca: authority.pem, maxCachedSessions: 0 });
  const regularClient = new https.Agent({ ca: authority.pem, keepAlive: true });
  const traffic = setInterval(() => {
    const names = Object.keys(DAYS_LEFT);
    const name = names[Math.floor(Math.random() ** 2 * names.length)];
    gateway.request(["pay", "legacy"].includes(name) ? newClient : regularClient, `${name}.example.com`);
  }, 25);

  /** @param {string} name */
  async function expire(name) {
    // The gateway does not replace a valid certificate with one that has expired on the way, or that is older.
    await eventually("the short-lived certificate is in use", async () => {
      certify(name, 3, DAY);
      await sleep(1000);
      return Date.parse((await gateway.api(`host?name=${name}.example.com`)).expires) < Date.now() + 3000;
    });
  }

  async function stop() {
    clearInterval(traffic);
    await gateway.stop();
  }

  return { gateway, backend, searchBackend, newClient, certify, expire, stop };
}
