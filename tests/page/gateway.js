// Runs the program in PORTCULLIS with a temporary folder of manifests, and backends for it, on the loopback address.

import { spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import https from "node:https";
import net from "node:net";
import { tmpdir } from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

export const PATIENCE_MS = 90_000;
const SETTINGS = { workers: 2, "secret-grace-period": "1s", "access-log": false, "worker-shutdown-timeout": "1s" };

export class Gateway {
  folder = fs.mkdtempSync(path.join(tmpdir(), "portcullis-page-"));
  ports = { http: 0, https: 0, admin: 0 };
  /** @type {import("node:child_process").ChildProcess | undefined} */
  #process;

  /** @param {Record<string, unknown>} settings */
  constructor(settings = {}) {
    /** @type {Record<string, unknown>} */
    this.settings = { ...SETTINGS, ...settings };
    fs.mkdirSync(path.join(this.folder, "site"));
  }

  get url() {
    return `http://127.0.0.1:${this.ports.admin}/`;
  }

  /** @param {string[]} more flags */
  async start(...more) {
    await this.#spawn(["--manifests=site", ...more], (response) => response.ok);
  }

  /** Does not wait for a configuration. The settings must name its source. */
  async startUnready() {
    await this.#spawn([], (response) => response.status === 503);
  }

  /** @type {(more: string[], isAwaited: (readiness: Response) => boolean) => Promise<void>} */
  async #spawn(more, isAwaited) {
    this.ports = { http: await reservePort(), https: await reservePort(), admin: await reservePort() };
    const ports = Object.entries(this.ports).map(([name, port]) => `--${name}-port=${port}`);
    fs.writeFileSync(path.join(this.folder, "settings.yaml"), JSON.stringify(this.settings));
    const flags = ["--settings=settings.yaml", "--bind-address=127.0.0.1"];
    const log = path.join(this.folder, "log");
    const program = path.resolve(process.env.PORTCULLIS ?? "../../target/debug/portcullis");
    this.#process = spawn(program, ["serve", ...flags, ...ports, ...more], {
      cwd: this.folder,
      stdio: ["ignore", "ignore", fs.openSync(log, "w")],
    });
    await eventually("the gateway starts", async () => {
      if (this.#process?.exitCode !== null) throw new Error(fs.readFileSync(log, "utf8"));
      return fetch(`${this.url}readyz`).then(isAwaited, () => false);
    });
  }

  /** @type {(name: string, objects: object[]) => void} */
  write(name, objects) {
    const staged = path.join(this.folder, "staged");
    fs.writeFileSync(staged, objects.map((object) => JSON.stringify(object)).join("\n---\n"));
    fs.renameSync(staged, path.join(this.folder, "site", `${name}.yaml`));
  }

  /** @param {string} name */
  remove(name) {
    fs.rmSync(path.join(this.folder, "site", `${name}.yaml`));
  }

  /** @type {(resource: string) => Promise<any>} */
  async api(resource) {
    return (await fetch(`${this.url}api/v1/${resource}`)).json();
  }

  /**
   * Returns the status of a request, or the code of the error. The agent decides between HTTP and HTTPS.
   * @type {(agent: http.Agent, host: string, path?: string) => Promise<number | string | undefined>}
   */
  request(agent, host, path = "/") {
    const [client, port] = agent instanceof https.Agent ? [https, this.ports.https] : [http, this.ports.http];
    return new Promise((resolve) => {
      const request = client.get({ agent, host: "127.0.0.1", port, path, headers: { host } });
      request.on("response", (response) => response.resume().on("close", () => resolve(response.statusCode)));
      request.on("error", (/** @type {NodeJS.ErrnoException} */ error) => resolve(error.code));
    });
  }

  restart() {
    this.#process?.kill("SIGHUP");
  }

  async stop() {
    if (this.#process?.kill()) await once(this.#process, "exit");
    fs.rmSync(this.folder, { recursive: true, force: true });
  }
}

/**
 * An open connection keeps the port bound, so the kernel assigns it to no other socket. A server with SO_REUSEADDR can
 * listen on it.
 */
export async function reservePort() {
  const server = net.createServer((accepted) => accepted.unref()).listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = /** @type {net.AddressInfo} */ (server.address());
  net.connect(port, "127.0.0.1").unref();
  await once(server, "connection");
  server.close();
  return port;
}

/** @param {http.RequestListener} [respond] */
export async function startBackend(respond = (_, response) => response.end("ok")) {
  const server = http.createServer({ keepAliveTimeout: 0 }, respond).listen(0, "127.0.0.1").unref();
  await once(server, "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  return { port, stop: () => server.close().closeAllConnections() };
}

/** @type {(what: string, condition: () => Promise<unknown>) => Promise<void>} */
export async function eventually(what, condition) {
  const end = Date.now() + PATIENCE_MS;
  while (!(await condition())) {
    if (Date.now() > end) throw new Error(`timeout: ${what}`);
    await sleep(100);
  }
}
