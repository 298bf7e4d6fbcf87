// The server under test of Connect's conformance suite: the gateway, in front of the suite's grpc-go server.
// The suite writes a ServerCompatRequest to standard input, reads a ServerCompatResponse, and later sends SIGTERM.

import { spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import path from "node:path";
import { buffer } from "node:stream/consumers";

import protobuf from "protobufjs";

import { Gateway } from "../../tests/page/gateway.js";

const PREFIX_BYTES = 4;
const tools = process.argv[2];

const messages = new protobuf.Root();
messages.resolvePath = (_, file) => path.join(tools, "proto", file);
messages.loadSync("connectrpc/conformance/v1/server_compat.proto");

async function readRequest() {
  const input = await buffer(process.stdin);
  return messages.lookupType("ServerCompatRequest").decode(input.subarray(PREFIX_BYTES));
}

/** @param {{ host: string, port: number, pemCert: Uint8Array }} response */
function writeResponse(response) {
  const message = messages.lookupType("ServerCompatResponse").encode(response).finish();
  const prefix = Buffer.alloc(PREFIX_BYTES);
  prefix.writeUInt32BE(message.length);
  process.stdout.write(Buffer.concat([prefix, message]));
}

const { serverCreds, messageReceiveLimit } = await readRequest();
const terminated = once(process, "SIGTERM");
const backend = spawn(path.join(tools, "grpcserver"), ["-json", "-bind=127.0.0.1"], {
  stdio: ["pipe", "pipe", "inherit"],
});
const gateway = new Gateway({ "use-http3": true });
try {
  backend.stdin.end(JSON.stringify({ protocol: "PROTOCOL_GRPC", httpVersion: "HTTP_VERSION_2", messageReceiveLimit }));
  const { port } = JSON.parse(String(await once(backend.stdout, "data")));

  fs.writeFileSync(path.join(gateway.folder, "site/localhost.crt"), serverCreds.cert);
  fs.writeFileSync(path.join(gateway.folder, "site/localhost.key"), serverCreds.key);
  gateway.write("sites", [{ kind: "Sites", sites: { localhost: { to: port, "backend-protocol": "GRPC" } } }]);
  await gateway.start();

  writeResponse({ host: "localhost", port: gateway.ports.https, pemCert: serverCreds.cert });
  await terminated;
} finally {
  backend.kill();
  await gateway.stop();
}
