// Certificates and Kubernetes objects for the tests. Each application has its own namespace.

import { execFileSync } from "node:child_process";
import fs from "node:fs";
import { isIP } from "node:net";
import path from "node:path";

export const DAY = 86_400;
export const NEW_RSA_KEY = "-newkey rsa:2048 -nodes";

const NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
const CA_CONFIG = `
[ca]
default_ca = own
[own]
database = issued
new_certs_dir = .
serial = serial
default_md = sha256
copy_extensions = copy
unique_subject = no
policy = names
[names]
commonName = supplied
`;

export class Authority {
  /** @param {string} folder for its files */
  constructor(folder) {
    this.folder = folder;
    fs.writeFileSync(path.join(folder, "ca.conf"), CA_CONFIG);
    fs.writeFileSync(path.join(folder, "issued"), "");
    this.#openssl(`req -x509 ${NEW_KEY} -days 3650 -keyout ca.key -out ca.crt -subj`, "/CN=Example CA");
    this.pem = this.#read("ca.crt");
  }

  /**
   * Data of a Secret with a certificate of whose lifetime `secondsLeft` remain. `host` can be an IP address.
   * @type {(host: string, secondsLeft: number, options?: { newKey?: string, lifetime?: number }) => Record<string, string>}
   */
  issue(host, secondsLeft, { newKey = NEW_KEY, lifetime = 90 * DAY } = {}) {
    /** @param {number} seconds */
    const after = (seconds) => new Date(Date.now() + seconds * 1000).toISOString().replace(/[-:T]|\.\d+/g, "");
    const validity = `-startdate ${after(secondsLeft - lifetime)} -enddate ${after(secondsLeft)}`;
    const [subject, name] = isIP(host) ? ["An address", `IP:${host}`] : [host, `DNS:${host}`];
    this.#openssl(`req ${newKey} -keyout tls.key -out tls.csr -addext subjectAltName=${name} -subj`, `/CN=${subject}`);
    const issuer = "-config ca.conf -cert ca.crt -keyfile ca.key";
    this.#openssl(`ca -batch -notext -rand_serial ${issuer} ${validity} -in tls.csr -out tls.crt`);
    return { "tls.crt": this.#read("tls.crt"), "tls.key": this.#read("tls.key") };
  }

  /** @type {(command: string, ...rest: string[]) => void} */
  #openssl(command, ...rest) {
    execFileSync("openssl", [...command.split(" "), ...rest], { cwd: this.folder, stdio: "pipe" });
  }

  /** @param {string} name */
  #read(name) {
    return fs.readFileSync(path.join(this.folder, name), "utf8");
  }
}

/** @type {(namespace: string, stringData: Record<string, string>) => object} */
export function secret(namespace, stringData) {
  return { apiVersion: "v1", kind: "Secret", metadata: { namespace, name: "tls" }, stringData };
}

/**
 * The Service `web` with an endpoint for each port.
 * @type {(namespace: string, ports: number[], isReady?: boolean) => object[]}
 */
export function service(namespace, ports, isReady = true) {
  const metadata = { namespace, name: "web" };
  const addresses = { [isReady ? "addresses" : "notReadyAddresses"]: [{ ip: "127.0.0.1" }] };
  const subsets = ports.map((port) => ({ ...addresses, ports: [{ port }] }));
  return [
    { apiVersion: "v1", kind: "Service", metadata, spec: { ports: [{ port: 80 }] } },
    { apiVersion: "v1", kind: "Endpoints", metadata, subsets },
  ];
}

/** @type {(namespace: string, hosts: string[], options?: Record<string, string>) => object} */
export function ingress(namespace, hosts, options = {}) {
  const paths = [{ path: "/", pathType: "Prefix", backend: { service: { name: "web", port: { number: 80 } } } }];
  const annotations = Object.entries(options).map(([name, value]) => [`nginx.ingress.kubernetes.io/${name}`, value]);
  return {
    apiVersion: "networking.k8s.io/v1",
    kind: "Ingress",
    metadata: { namespace, name: "web", annotations: Object.fromEntries(annotations) },
    spec: { tls: [{ hosts, secretName: "tls" }], rules: hosts.map((host) => ({ host, http: { paths } })) },
  };
}

/**
 * A Gateway with an HTTPRoute.
 * @type {(namespace: string, hostname: string) => object[]}
 */
export function httpRoute(namespace, hostname) {
  const [apiVersion, metadata] = ["gateway.networking.k8s.io/v1", { namespace, name: "web" }];
  const controllerName = "portcullis.dev/gateway-controller";
  const tls = { certificateRefs: [{ name: "tls" }] };
  const listeners = [{ name: "https", hostname, protocol: "HTTPS", port: 443, tls }];
  const rules = [{ backendRefs: [{ name: "web", port: 80 }] }];
  return [
    { apiVersion, kind: "GatewayClass", metadata: { name: "portcullis" }, spec: { controllerName } },
    { apiVersion, kind: "Gateway", metadata, spec: { gatewayClassName: "portcullis", listeners } },
    { apiVersion, kind: "HTTPRoute", metadata, spec: { parentRefs: [{ name: "web" }], rules } },
  ];
}

/** @param {string} namespace */
export function denyAll(namespace) {
  const [metadata, spec] = [
    { namespace, name: "deny-all" },
    { action: "DENY", rules: [{}] },
  ];
  return { apiVersion: "security.istio.io/v1", kind: "AuthorizationPolicy", metadata, spec };
}
