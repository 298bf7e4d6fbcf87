// Headless Chromium with the admin page.

import assert from "node:assert/strict";
import fs from "node:fs";
import path from "node:path";

import axe from "axe-core";
import { chromium } from "playwright-core";

import { PATIENCE_MS } from "./gateway.js";

/** @typedef {import("playwright-core").Page} Page */

export const DESKTOP = { width: 1440, height: 900 };
export const PHONE = { width: 390, height: 844 };

/** @param {string[]} flags */
export function launch(...flags) {
  const candidates = (process.env.PATH ?? "").split(path.delimiter).map((folder) => path.join(folder, "chromium"));
  return chromium.launch({
    executablePath: candidates.find(fs.existsSync),
    args: ["--disable-gpu", "--disable-quic", ...flags],
  });
}

/**
 * `faults` collects exceptions, violations of the Content Security Policy and requests to other origins.
 * @param {string} url
 */
export async function openPage(url) {
  const browser = await launch();
  const page = await browser.newPage({ viewport: DESKTOP, permissions: ["clipboard-read", "clipboard-write"] });
  page.setDefaultTimeout(PATIENCE_MS);
  /** @type {string[]} */
  const faults = [];
  page.on("pageerror", (error) => faults.push(error.message));
  page.on("console", (message) => /Security Policy|Trusted/.test(message.text()) && faults.push(message.text()));
  page.on("request", (request) => request.url().startsWith(url) || faults.push(request.url()));
  await page.goto(url);
  return { browser, page, faults };
}

/**
 * Waits for an element that contains all texts.
 * @type {(page: Page, selector: string, ...texts: (string | RegExp)[]) => Promise<void>}
 */
export async function shows(page, selector, ...texts) {
  const found = texts.reduce((locator, hasText) => locator.filter({ hasText }), page.locator(selector));
  try {
    await found.first().waitFor();
  } catch {
    assert.fail(`no ${selector} with ${texts.join(" and ")} in:\n${await page.innerText("body")}`);
  }
}

/** @param {Page} page */
export async function assertAccessible(page) {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  // Without `preload`, axe does not fetch the style sheets.
  const { violations } = await page.evaluate(() => axe.run({ preload: false, resultTypes: ["violations"] }));
  const found = violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html}`));
  assert.deepEqual(found, [], page.url());
  const isTooWide = await page.evaluate(() => document.documentElement.scrollWidth > innerWidth);
  assert.ok(!isTooWide, `${page.url()} scrolls sideways`);
}

/** @type {(page: Page, name: string, fullPage?: boolean) => Promise<void>} */
export async function screenshot(page, name, fullPage = false) {
  await page.mouse.move(0, 0);
  await page.screenshot({ path: `../../target/tmp/page/${name}.png`, fullPage });
}
