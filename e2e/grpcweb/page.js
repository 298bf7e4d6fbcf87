// The script of the page: one interface for both client libraries. Each call has a deadline, which adds a header.

import { create, createFileRegistry, fromBinary, toBinary } from "@bufbuild/protobuf";
import { FileDescriptorProtoSchema, StringValueSchema } from "@bufbuild/protobuf/wkt";
import { ConnectError, createClient } from "@connectrpc/connect";
import { createGrpcWebTransport } from "@connectrpc/connect-web";
import { GrpcWebClientBase, MethodDescriptor, MethodType } from "grpc-web";

/**
 * @typedef {{ origin: string, method: string, streams: boolean, text: string }} Call
 * @typedef {{ code: number, details: string, trailers: Record<string, string> }} Status
 * @typedef {(call: Call, onMessage: (text: string) => void) => Promise<Status>} Library
 */

const TIMEOUT_MS = 30_000;

/**
 * Builds the descriptor that generated code would contain.
 * @param {Call} call
 */
function describeService({ method, streams }) {
  const type = `.${StringValueSchema.typeName}`;
  const file = create(FileDescriptorProtoSchema, {
    name: "test.proto",
    package: "test",
    dependency: [StringValueSchema.file.proto.name],
    service: [
      { name: "Service", method: [{ name: method, inputType: type, outputType: type, serverStreaming: streams }] },
    ],
  });
  const registry = createFileRegistry(file, () => StringValueSchema.file);
  return /** @type {import("@bufbuild/protobuf").DescService} */ (registry.getService("test.Service"));
}

/** @type {Library} */
async function connectWeb(call, onMessage) {
  const client = createClient(describeService(call), createGrpcWebTransport({ baseUrl: call.origin }));
  const method = /** @type {Function} */ (Object.values(client)[0]);
  let trailers = new Headers();
  const onTrailer = (/** @type {Headers} */ received) => (trailers = received);
  try {
    const response = method({ value: call.text }, { timeoutMs: TIMEOUT_MS, onTrailer });
    for await (const message of call.streams ? response : [response]) onMessage(message.value);
    return { code: 0, details: "", trailers: Object.fromEntries(trailers) };
  } catch (thrown) {
    const error = ConnectError.from(thrown);
    return { code: error.code, details: error.rawMessage, trailers: Object.fromEntries(error.metadata) };
  }
}

/** @type {Library} */
function grpcWebText({ origin, method, streams, text }, onMessage) {
  const path = `/test.Service/${method}`;
  const descriptor = new MethodDescriptor(
    path,
    streams ? MethodType.SERVER_STREAMING : MethodType.UNARY,
    Object,
    Object,
    (/** @type {string} */ value) => toBinary(StringValueSchema, create(StringValueSchema, { value })),
    (/** @type {Uint8Array} */ bytes) => fromBinary(StringValueSchema, bytes).value,
  );
  const client = new GrpcWebClientBase({ format: "text" });
  const metadata = { deadline: String(Date.now() + TIMEOUT_MS) };

  return new Promise((resolve) => {
    /** @type {Status | undefined} */
    let status;
    const fail = (/** @type {import("grpc-web").RpcError} */ error) =>
      resolve({ code: error.code, details: error.message, trailers: error.metadata });
    const stream = streams
      ? client
          .serverStreaming(origin + path, text, metadata, descriptor)
          .on("data", (message) => onMessage(String(message)))
          .on("error", fail)
      : client.rpcCall(origin + path, text, metadata, descriptor, (error, message) =>
          error ? fail(error) : onMessage(String(message)),
        );
    stream.on("status", ({ code, metadata = {} }) => (status = { code, details: "", trailers: metadata }));
    stream.on("end", () => resolve(status ?? { code: -1, details: "the response has no status", trailers: {} }));
  });
}

export const LIBRARIES = { "connect-web, binary": connectWeb, "grpc-web, text": grpcWebText };
