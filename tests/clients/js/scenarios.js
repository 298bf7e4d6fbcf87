// Scenarios for JavaScript clients: Node over `fetch` and `http2`, and a web page in Chromium. They differ in how they
// send a request, so that is a parameter.

/** @typedef {Uint8Array<ArrayBuffer>} Bytes */
/**
 * @typedef {object} Options
 * @property {string} [method]
 * @property {string[]} [cookies]
 * @property {Bytes | ReadableStream<Bytes>} [body]
 * @property {AbortSignal} [signal]
 */
/**
 * @typedef {object} Answer
 * @property {number} status
 * @property {string | null} sha256 the hash that the backend announced
 * @property {AsyncIterable<Bytes>} body
 */
/** @typedef {(path: string, options?: Options) => Promise<Answer>} Send */

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** @param {number} milliseconds */
export const pause = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

/**
 * @param {Send} send
 * @param {string} path
 * @param {Options} [options]
 */
async function receive(send, path, options) {
  const answer = await send(path, options);
  const pieces = [];
  for await (const piece of answer.body) pieces.push(piece);
  if (answer.status !== 200) throw new Error(`status ${answer.status}`);
  return { sha256: answer.sha256, content: new Uint8Array(await new Blob(pieces).arrayBuffer()) };
}

/**
 * @param {Send} send
 * @param {string} path
 * @param {Options} [options]
 */
const text = async (send, path, options) => decoder.decode((await receive(send, path, options)).content);

/** @param {Bytes} content */
async function hash(content) {
  const bytes = new Uint8Array(await crypto.subtle.digest("SHA-256", content));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/**
 * @param {unknown} received
 * @param {unknown} expected
 */
function compare(received, expected) {
  if (received !== expected) throw new Error(`${received} instead of ${expected}`);
}

/**
 * @param {Send} send
 * @param {number} size
 * @param {string} [more]
 */
async function download(send, size, more = "") {
  const { content, sha256 } = await receive(send, `/download?size=${size}${more}`);
  compare(content.length, size);
  compare(await hash(content), sha256);
}

/**
 * @param {Send} send
 * @param {string} path
 * @param {Bytes} content
 * @param {ReadableStream<Bytes>} [pieces]
 */
async function upload(send, path, content, pieces) {
  const received = await text(send, path, { method: "POST", body: pieces ?? content });
  compare(received, `${content.length} ${await hash(content)}`);
}

/**
 * A body that is written 15 bytes at a time.
 * @param {Bytes} content
 * @returns {ReadableStream<Bytes>}
 */
function tinyPieces(content) {
  let start = 0;
  return new ReadableStream({
    async pull(controller) {
      if (start % 150 === 0) await pause(1);
      if (start < content.length) controller.enqueue(content.subarray(start, start + 15));
      else controller.close();
      start += 15;
    },
  });
}

/**
 * Gives up a request after a while; anything but this cancellation is an error.
 * @param {Send} send
 * @param {number} after
 */
async function cancel(send, after) {
  const signal = AbortSignal.timeout(after);
  const ended = await text(send, "/wait?pause=20000", { signal }).catch((error) => error);
  if (!signal.aborted) throw new Error(`ended before it was cancelled: ${ended}`);
}

/**
 * @param {Send} send
 * @param {number} count
 * @param {number} length
 */
async function sendCookies(send, count, length) {
  const number = (/** @type {number} */ index) => String(index).padStart(3, "0");
  const cookies = Array.from({ length: count }, (_, index) => `cookie${number(index)}=${"v".repeat(length - 10)}`);
  const field = encoder.encode(cookies.join("; "));
  compare(await text(send, "/cookies", { cookies }), `${count} ${field.length} ${await hash(field)}`);
}

/** @type {Record<string, (send: Send) => Promise<void>>} */
const scenarios = {
  async download(send) {
    await download(send, 39_000_000);
    await download(send, 39_000_000, "&chunked");
  },
  async upload(send) {
    await upload(send, "/upload", encoder.encode("a large upload\n".repeat(1_000_000)));
  },
  async "upload in tiny pieces"(send) {
    const content = encoder.encode("one line a time".repeat(5_000));
    await upload(send, "/upload", content, tinyPieces(content));
  },
  async "Server-Sent Events"(send) {
    const expected = Array.from({ length: 300 }, (_, event) => `id: ${event}\ndata: event ${event}\n\n`).join("");
    compare(await text(send, "/events?count=300&pause=10"), expected);
  },
  async "long polling"(send) {
    for (let poll = 0; poll < 5; poll++) compare(await text(send, "/wait?pause=1000"), "done");
  },
  async "cancel 20 requests a second beside a download"(send) {
    const downloaded = download(send, 6_000_000, "&pieces=150&pause=100");
    const cancelled = async () => {
      for (let request = 0; request < 300; request++) await cancel(send, 50);
    };
    await Promise.all([downloaded, cancelled()]);
  },
  async "cancel 50 requests at once"(send) {
    for (let burst = 0; burst < 5; burst++) {
      await Promise.all(Array.from({ length: 50 }, () => cancel(send, 200)));
      await download(send, 100_000);
    }
  },
  async pauses(send) {
    for (const seconds of [0, 0.1, 2, 12]) {
      await pause(seconds * 1000);
      compare(await text(send, "/wait"), "done");
    }
  },
  async cookies(send) {
    await sendCookies(send, 150, 20);
  },
  async "POST to a backend that closes idle connections"(send) {
    for (let post = 0; post < 5; post++) {
      await upload(send, "/impatient", encoder.encode("form"));
      await pause(2500);
    }
  },
};

/** @param {Send} send */
async function steady(send) {
  while ((await text(send, "/steady")) !== "stop") {
    await upload(send, "/upload", encoder.encode("steady ".repeat(1000)));
    await download(send, 50_000, "&pieces=5&pause=20");
  }
}

/**
 * Runs everything at the same time over each way to send, then requests during a rotation and a restart.
 * @param {Record<string, () => Send>} clients
 * @param {number} count how many clients of each kind run during the restart
 * @returns {Promise<string[]>} what failed
 */
export async function runAll(clients, count = 1) {
  /** @type {string[]} */
  const failures = [];
  const run = async (/** @type {[string, (send: Send) => Promise<void>][]} */ scenarios) => {
    const all = Object.entries(clients).flatMap(([client, connect]) =>
      scenarios.map(([name, scenario]) =>
        scenario(connect()).catch((error) => {
          const cause = error.cause ? `, ${error.cause}` : "";
          failures.push(`FAILED: ${name} over ${client}: ${error}${cause}`);
        }),
      ),
    );
    await Promise.all(all);
  };
  await run(Object.entries(scenarios));
  await run(Array(count).fill(["certificate rotation and restart", steady]));
  return failures;
}
