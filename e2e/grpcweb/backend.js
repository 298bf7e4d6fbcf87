// The gRPC service that the page calls. Its server, grpc-js, does not speak gRPC-Web.

import { EventEmitter, once } from "node:events";
import { promisify } from "node:util";

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { StringValueSchema } from "@bufbuild/protobuf/wkt";
import { Metadata, Server, ServerCredentials, status } from "@grpc/grpc-js";

/** @typedef {{ value: string }} Text */

/** Its text requires percent-encoding. */
export const FAILURE = { code: status.NOT_FOUND, details: "no café is 100% free" };

/** `Wait` sends its second message after the event "continue". */
export const signals = new EventEmitter();

/** @type {import("@grpc/grpc-js").handleUnaryCall<Text, Text>} */
function echo(call, respond) {
  respond(null, call.request, Metadata.fromHttp2Headers({ "x-cost": "7" }));
}

/** @type {import("@grpc/grpc-js").handleUnaryCall<Text, Text>} */
function fail(_, respond) {
  respond(FAILURE);
}

/** @type {import("@grpc/grpc-js").handleServerStreamingCall<Text, Text>} */
async function wait(call) {
  call.write(call.request);
  await once(signals, "continue");
  call.write({ value: "second" });
  call.end();
}

/** @type {import("@grpc/grpc-js").handleServerStreamingCall<Text, Text>} */
function splitAndFail(call) {
  for (const value of call.request.value.split(" ")) call.write({ value });
  call.emit("error", { ...FAILURE, metadata: Metadata.fromHttp2Headers({ "x-cost": "2" }) });
}

export async function startBackend() {
  const encode = (/** @type {Text} */ text) =>
    Buffer.from(toBinary(StringValueSchema, create(StringValueSchema, text)));
  const decode = (/** @type {Buffer} */ bytes) => fromBinary(StringValueSchema, bytes);

  const server = new Server();
  server.register("/test.Service/Echo", echo, encode, decode, "unary");
  server.register("/test.Service/Fail", fail, encode, decode, "unary");
  server.register("/test.Service/Wait", wait, encode, decode, "serverStream");
  server.register("/test.Service/SplitAndFail", splitAndFail, encode, decode, "serverStream");
  const port = await promisify(server.bindAsync).call(server, "127.0.0.1:0", ServerCredentials.createInsecure());
  return { port, stop: () => server.forceShutdown() };
}
