// Links, counts, the search and the explanation of a URL lead to what they name.

import assert from "node:assert/strict";
import fs from "node:fs";
import { after, afterEach, test } from "node:test";

import { DESKTOP, PHONE, assertAccessible, openPage, screenshot, shows } from "./browser.js";
import { Gateway, eventually, startBackend } from "./gateway.js";
import { Authority, DAY, httpRoute, ingress, secret, service } from "./objects.js";

const gateway = new Gateway();
const authority = new Authority(gateway.folder);
const { port } = await startBackend();

/** @type {(count: number, name: string) => string[]} */
const numbered = (count, name) => Array.from({ length: count }, (_, index) => name.replace("#", String(index)));

/** @type {(name: string, covered: string) => void} */
function writeCertificateFile(name, covered) {
  fs.writeFileSync(`${gateway.folder}/site/${name}.pem`, Object.values(authority.issue(covered, 60 * DAY)).join(""));
}

/**
 * An Ingress without `tls`, with its Service.
 * @type {(name: string, hosts: string[], annotations?: Record<string, string>) => void}
 */
function writeApplication(name, hosts, annotations = {}) {
  const rules = JSON.parse(JSON.stringify(ingress(name, hosts)));
  delete rules.spec.tls;
  rules.metadata.annotations = annotations;
  gateway.write(name, [rules, ...service(name, [port])]);
}

writeCertificateFile("wildcard", "*.example.com");
writeCertificateFile("unused", "unused.example.net");
writeCertificateFile("customer", "acme.customers.example.org");
writeApplication("apps", [...numbered(12, "app-#.example.com"), "my-app-1.example.com", "a.app-1.example.com.example"]);
writeApplication("customers", ["*.customers.example.org"]);
writeApplication("closed", ["closed.example.com"], { "portcullis.dev/fixed-response-status": "503" });
writeApplication("moved", ["moved.example.com"], {
  "nginx.ingress.kubernetes.io/permanent-redirect": "https://app-1.example.com",
});
writeApplication("office", ["office.example.com"], {
  "nginx.ingress.kubernetes.io/allowlist-source-range": "10.0.0.0/8",
});
writeApplication("staff", ["staff.example.com"], {
  "portcullis.dev/auth-type": "basic",
  "portcullis.dev/auth-secret": "tls",
});
gateway.write("users", [secret("staff", { auth: "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=" })]);
const teams = secret("teams", authority.issue("*.teams.example.org", 60 * DAY));
gateway.write("teams", [ingress("teams", numbered(3, "team-#.teams.example.org")), teams, ...service("teams", [port])]);
const api = JSON.parse(JSON.stringify(httpRoute("api", "api.example.org")));
api[2].spec.rules[0].matches = [{ method: "POST", headers: [{ name: "X-Key", value: "sesame" }] }];
gateway.write("api", [...api, secret("api", authority.issue("api.example.org", 60 * DAY)), ...service("api", [port])]);

await gateway.start("--default-ssl-certificate=teams/tls");
const { browser, page, faults } = await openPage(gateway.url);
/** @type {string[]} */
const visited = [];
page.on("framenavigated", (frame) => visited.push(frame.url()));
page.on("request", (request) => visited.push(request.url()));

afterEach(() => assert.deepEqual(faults.splice(0), []));
after(async () => {
  await browser.close();
  await gateway.stop();
});

/** @param {string} place */
async function visit(place) {
  await page.goto(`${gateway.url}#/${place}`);
  await page.reload();
  await shows(page, "h1");
}

/** @param {string} name */
const certificateRow = (name) => page.locator(".certificates tr", { has: page.locator("th", { hasText: name }) });

test("the row of a certificate counts and opens its hosts", async () => {
  for (const [name, count, heading] of [
    ["*.example.com", "17", /^Hosts with certificate \S+ 17$/],
    ["*.teams.example.org", "3\nand all other names", /^Hosts with certificate \S+ 3$/],
    ["api.example.org", "1", /^api\.example\.org$/],
    ["acme.customers.example.org", "1", /^\*\.customers\.example\.org$/],
  ]) {
    await visit("certificates");
    const row = certificateRow(String(name));
    assert.equal(await row.locator("td.number").first().innerText(), count);
    await row.click();
    await shows(page, "h1, h2", heading);
  }

  await visit("certificates");
  assert.equal(await certificateRow("unused.example.net").locator("td.number").first().innerText(), "0");
  assert.equal(await certificateRow("unused.example.net").locator("a").count(), 0);
});

test("Enter opens what was typed, before its results are shown", async () => {
  for (const [typed, host] of [
    ["app-1.example.com", "app-1.example.com"],
    ["offi", "office.example.com"],
    ["other.customers.example.org", "*.customers.example.org"],
    ["https://app-7.example.com/cart", "app-7.example.com"],
  ]) {
    await visit("");
    await page.keyboard.press("/");
    await page.keyboard.insertText(typed);
    for (const key of ["Enter", "Enter"]) await page.keyboard.press(key);
    await page.getByRole("heading", { level: 1, name: host, exact: true }).waitFor();
  }
});

test("the search finds a name that a wildcard serves, and keeps the order", async () => {
  await visit("?sort=requests");
  await page.fill("#search", "other.customers.example.org");
  await shows(page, "#hosts", /^Hosts 1/, "*.customers.example.org");
  await shows(page, "[aria-sort]", "Requests");
  await page.fill("#search", "new.example.com");
  await shows(page, ".certificates", "*.example.com");
});

test("a phone can sort the hosts, and sort them back", async () => {
  await page.setViewportSize(PHONE);
  await visit("certificates");
  await certificateRow("*.example.com").click();
  await shows(page, "h2", "Hosts with certificate");
  await assertAccessible(page);

  await visit("");
  for (const order of ["Errors", "Name", "State"]) {
    await page.getByRole("navigation", { name: "Sort by" }).getByRole("link", { name: order }).click();
    await shows(page, ".orders [aria-current]", order);
    assert.equal(await page.locator("tr.group").count(), order === "State" ? 1 : 0);
  }
  await assertAccessible(page);
  await screenshot(page, "sort-phone", true);
  await page.setViewportSize(DESKTOP);
});

test("a route without a backend says how it responds", async () => {
  await visit("host/closed.example.com");
  await shows(page, ".routes li", "Fixed response 503");
  await visit("host/moved.example.com");
  await shows(page, ".routes li", "Redirect 301");
});

test("an explanation names its client, whose address can be changed", async () => {
  await visit("host/office.example.com");
  const { client } = await gateway.api("explain?url=office.example.com");
  await shows(page, "section", `the client at ${client} sends GET`, "403");
  assert.equal(await page.getByLabel("Client address").inputValue(), "");

  await page.getByLabel("Client address").fill("10.1.2.3");
  await page.keyboard.press("Enter");
  await shows(page, "section", "the client at 10.1.2.3", "Backend");
  assert.doesNotMatch(await page.innerText(".explained"), /\b403\b/);
  await page.getByLabel("Client address").fill("home");
  await page.keyboard.press("Enter");
  await shows(page, "section", "expected an IP address");
});

test("an explanation uses the method and headers, and credentials stay out of the history", async () => {
  await visit("");
  await page.locator("#search").pressSequentially("https://ann:hunter2@api.example.org/", { delay: 200 });
  await shows(page, ".explained", "404");
  await page.getByLabel("URL", { exact: true }).fill("https://ann:hunter2@api.example.org/");
  await page.getByLabel("Method").fill("post");
  await page.keyboard.press("Enter");
  await shows(page, "section", "sends POST without cookies", "404");

  // The digit and the letter are also shortcuts.
  await page.getByLabel("Headers").pressSequentially("Cookie: b=2\nX-Key: sesame");
  await page.getByRole("button", { name: "Explain" }).click();
  await shows(page, "section", "sends POST with 2 headers", "api/web:80");
  await page.getByRole("link", { name: "Open api.example.org" }).click();
  await shows(page, "main", /^api\.example\.org/, "sends POST with 2 headers");
  assert.doesNotMatch(visited.join("\n"), /%3Ah|sesame/);

  for (const [name, viewport] of Object.entries({ "request-phone": PHONE, request: DESKTOP })) {
    await page.setViewportSize(viewport);
    await page.emulateMedia({ colorScheme: viewport === PHONE ? "dark" : "light" });
    await assertAccessible(page);
    await screenshot(page, name, true);
  }
});

test("credentials are not checked, and reach no URL", async () => {
  visited.length = 0;
  for (const pasted of [
    "https://ann:secret@staff.example.com/",
    "https://ann:wrong-secret@staff.example.com?access_token=secret#id_token=secret",
    "ann:secret@staff.example.com",
  ]) {
    await visit("");
    await page.fill("#search", pasted);
    await shows(page, ".explained li:has(.unchecked)", "credentials were not checked");
    await page.keyboard.press("Enter");
    await shows(page, "h1", /^staff\.example\.com$/);
    await page.getByLabel("Method").fill("post");
    await page.keyboard.press("Enter");
    await shows(page, "section", "sends POST", "credentials were not checked");
    assert.doesNotMatch(await page.innerText(".explained"), /\b401\b/);
    assert.equal(await page.locator(".explained li:has(.works)", { hasText: /password|forwards/ }).count(), 0);
  }
  await assertAccessible(page);
  await screenshot(page, "unchecked", true);

  await page.getByLabel("Headers").fill("X-Key secret");
  await page.getByRole("button", { name: "Explain" }).click();
  await shows(page, ".empty", /^invalid header: expected NAME: VALUE\s*$/);
  await page.getByLabel("URL", { exact: true }).fill("https://ann:secret/secret@staff.example.com/");
  await page.keyboard.press("Enter");
  await shows(page, ".empty", /^invalid url: expected/);

  // Until the `@`, these digits could be a port.
  await visit("");
  await page.locator("#search").pressSequentially("https://ann:90817263@staff.example.com", { delay: 200 });
  await shows(page, ".explained", "credentials were not checked");
  assert.doesNotMatch(visited.join("\n"), /secret|ann%3A/);
});

test("an @ in the query is not the end of a password", async () => {
  await visit("");
  await page.fill("#search", "https://app-3.example.com?email=a@example.com");
  await shows(page, ".explained", "The rule for app-3.example.com/");
});

test("a URL that ends in its port gets a new answer", async () => {
  await visit("");
  await page.fill("#search", `https://app-3.example.com:${gateway.ports.https}`);
  await shows(page, ".explained", "The rule for app-3.example.com/");
  await page.keyboard.press("Backspace");
  await shows(page, ".explained", "Nothing listens for HTTPS on port");
});

test("headers stay with their URL", async () => {
  await visit("host/app-1.example.com");
  await page.getByLabel("Headers").fill("Host: app-1.example.com");
  await page.getByRole("button", { name: "Explain" }).click();
  await shows(page, "section", "with 1 header");

  await page.goto(`${gateway.url}#/host/team-1.teams.example.org`);
  await shows(page, ".explained", "The rule for team-1.teams.example.org/");
  assert.equal(await page.getByLabel("Headers").inputValue(), "");

  await page.fill("#search", "https://app-1.example.com/");
  await shows(page, "h2", "What happens to this URL");
  await page.getByLabel("Headers").fill("Host: app-1.example.com");
  await page.getByRole("button", { name: "Explain" }).click();
  await shows(page, "section", "with 1 header");
  await page.fill("#search", "https://app-2.example.com/");
  await shows(page, ".explained", "The rule for app-2.example.com/");
  assert.equal(await page.getByLabel("Headers").inputValue(), "");
});

test("Esc in the form keeps the page and the text", async () => {
  await visit("host/app-1.example.com");
  await page.getByLabel("Method").fill("put");
  await page.keyboard.press("Escape");
  assert.equal(await page.evaluate(() => location.hash), "#/host/app-1.example.com");
  assert.equal(await page.getByLabel("Method").inputValue(), "put");
});

test("a change leads to the history of a removed host", async () => {
  gateway.remove("moved");
  await eventually("the host is removed", async () => (await gateway.api("verdicts?q=moved")).rows === 0);
  await visit("changes");
  await page.getByRole("link", { name: "moved.example.com" }).first().click();
  await shows(page, "main", /^moved\.example\.com/, "Changes", "removed");
});

test("the search leads to all its results, and a link past the last page to that page", async () => {
  const names = numbered(120, "lost-#");
  const certificate = authority.issue("*.example.net", 60 * DAY);
  const objects = names.flatMap((name) => [ingress(name, [`${name}.example.net`]), secret(name, certificate)]);
  gateway.write("lost", objects);
  await eventually("the problems", async () => (await gateway.api("problems?q=lost-")).rows === 120);

  for (const list of ["certificates", "problems"]) {
    await visit("?q=lost-");
    await page.getByRole("link", { name: `All ${list}` }).click();
    await shows(page, "h1", "that match “lost-”");
    await page.getByRole("link", { name: "Next", exact: true }).click();
    await shows(page, ".pages", "Rows 101 to 120 of 120");
  }
  assert.equal(await page.locator(".problem").count(), 20);

  await visit("?q=lost-&offset=5000");
  await shows(page, ".pages", "This list has only 120 rows");
  await page.getByRole("link", { name: "Last page" }).click();
  await shows(page, ".pages", "Rows 101 to 120 of 120");
});
