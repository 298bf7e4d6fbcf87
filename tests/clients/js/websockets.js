// The web page with which Chromium tests WebSockets. It reports the scenarios that failed.

/** More than the concurrent streams of a connection. */
const MANY = 150;

/**
 * @param {unknown} found
 * @param {unknown} expected
 */
function expect(found, expected) {
  if (found !== expected) throw new Error(`got ${found} instead of ${expected}`);
}

/**
 * @param {string} name
 * @returns {Promise<WebSocket>}
 */
function open(name, { host = location.host, Socket = WebSocket } = {}) {
  const socket = new Socket(`wss://${host}/socket/${name}`, ["other", "chat"]);
  socket.binaryType = "arraybuffer";
  return new Promise((resolve, reject) => {
    socket.onopen = () => resolve(socket);
    socket.onerror = () => reject(new Error("the handshake failed"));
  });
}

/**
 * @param {WebSocket} socket
 * @param {string | Uint8Array<ArrayBuffer>} message
 * @returns {Promise<any>}
 */
function echo(socket, message) {
  socket.send(message);
  return new Promise((resolve, reject) => {
    socket.onmessage = (event) => resolve(event.data);
    socket.onclose = (event) => reject(new Error(`closed with ${event.code}`));
  });
}

/**
 * @param {WebSocket} socket
 * @returns {Promise<string>}
 */
function closed(socket) {
  return new Promise((resolve) => {
    socket.onclose = (event) => resolve(`${event.code} ${event.wasClean ? "clean" : "broken"}`);
  });
}

/** @param {string} path */
async function text(path) {
  return (await fetch(path, { cache: "no-store" })).text();
}

/** @type {Record<string, () => Promise<void>>} */
const scenarios = {
  async "messages, subprotocol and compression"() {
    const socket = await open("echo");
    expect(socket.protocol, "chat");
    expect(socket.extensions.split(";")[0], "permessage-deflate");
    expect(await echo(socket, "grüße".repeat(1000)), "grüße".repeat(1000));
    const large = new Uint8Array(4 << 20).map(() => Math.random() * 256);
    const received = new Uint8Array(await echo(socket, large));
    expect(received.length === large.length && received.every((byte, at) => byte === large[at]), true);
    socket.close(4000);
    expect(await closed(socket), "4000 clean");
    expect(await text("/closed/echo"), "4000");
  },

  async "the backend closes"() {
    const socket = await open("close");
    expect(await echo(socket, "last"), "last");
    expect(await closed(socket), "4001 clean");
  },

  async "the backend disappears"() {
    const socket = await open("abort");
    socket.send("last");
    expect(await closed(socket), "1006 broken");
  },

  async "the page goes away"() {
    const frame = document.body.appendChild(document.createElement("iframe"));
    await open("leave", { Socket: Reflect.get(frame.contentWindow ?? {}, "WebSocket") });
    frame.remove();
    // Chromium may reset the stream before it has sent its Close frame.
    expect(["1001", "-1"].includes(await text("/closed/leave")), true);
  },

  async "403 and 200 open no socket"() {
    for (const name of ["refuse", "page"]) expect((await Promise.allSettled([open(name)]))[0].status, "rejected");
  },

  async "a host for which the open connection is misdirected"() {
    await fetch(`https://terminated.${location.host}/wait`, { mode: "no-cors", credentials: "include" });
    const before = await open("before", { host: `terminated.${location.host}` });
    const other = await open("other", { host: `passthrough.${location.host}` });
    for (const socket of [before, other]) expect(await echo(socket, "hello"), "hello");
  },

  async "more sockets than streams"() {
    // One at a time: Chromium fails a handshake if GOAWAY arrives between its choice of a connection and its stream.
    const sockets = [];
    while (sockets.length < MANY) sockets.push(await open("many"));
    expect(await text("/wait"), "done");
    for (const socket of sockets) expect(await echo(socket, "hello"), "hello");
  },
};

addEventListener("load", async () => {
  /** @type {string[]} */
  const failures = [];
  for (const [name, scenario] of Object.entries(scenarios)) {
    // Chromium uses HTTP/2 for a WebSocket only if a connection is open.
    await text("/wait");
    await scenario().catch((error) => failures.push(`FAILED: ${name}: ${error}`));
  }
  await fetch("/report", { method: "POST", body: failures.join("\n") });
});

export {};
