// What the console's browser tests share: their arguments, the browser, and the checks that every page must pass.
// The arguments of a test are MODULES URL PICTURES [USER PASSWORD]. Screenshots are saved in PICTURES unless it is empty.
"use strict";
const [modules, url, pictures, user, password] = process.argv.slice(2);
const { chromium } = require(`${modules}/playwright-core`);
const axe = require(`${modules}/axe-core`).source;
const assert = require("node:assert/strict");
const { existsSync } = require("node:fs");

const executablePath = process.env.PATH.split(":").map((place) => `${place}/chromium`).find(existsSync);
const LIMIT_MS = 60_000;
const VIEWS = [
  { name: "light", colorScheme: "light", viewport: { width: 1280, height: 900 } },
  { name: "dark", colorScheme: "dark", viewport: { width: 1280, height: 900 } },
  { name: "phone", colorScheme: "light", viewport: { width: 375, height: 740 } },
];

// Addresses that differ only in their values or their sort order are one kind of page.
function kind(address) {
  const { pathname, searchParams } = new URL(address);
  return [pathname, ...[...searchParams].filter(([name, value]) => value !== "" && name !== "sort").map(([name]) => name)].join(" ");
}

async function look(page, address, told) {
  console.log(`checking ${address}`);
  const answer = await page.goto(address);
  assert.equal(answer.status(), 200, address);
  const name = kind(address).replace(/^\/console\/?/, "").replace(/[^a-z]+/g, "-") || "overview";
  await page.evaluate(axe);
  for (const view of VIEWS) {
    await page.setViewportSize(view.viewport);
    await page.emulateMedia({ colorScheme: view.colorScheme });
    if (pictures) await page.screenshot({ path: `${pictures}/${name}-${view.name}.png`, fullPage: true });
    const wide = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
    assert.ok(wide <= 0, `${address} is ${wide} pixels too wide: ${view.name}`);
    const { violations } = await page.evaluate(() => axe.run({ resultTypes: ["violations"] }));
    const found = violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => node.html).join("\n    ")}`);
    assert.deepEqual(found, [], `${address}: ${view.name}`);
  }
  // Names and records of the test try to run this.
  assert.equal(await page.evaluate(() => window.attacked), undefined, `${address} runs what it shows`);
  assert.deepEqual(told, [], address);
}

// Runs `test` with a page and the list of the errors that the browser has reported.
async function run(test) {
  try {
    const browser = await chromium.launch({ executablePath, args: ["--no-sandbox"] });
    const page = await (await browser.newContext({ ignoreHTTPSErrors: true })).newPage();
    page.setDefaultTimeout(LIMIT_MS);
    const errors = [];
    page.on("console", (message) => message.type() === "error" && errors.push(message.text()));
    page.on("pageerror", (error) => errors.push(String(error)));
    await test(page, errors);
    await browser.close();
    console.log("done");
  } catch (error) {
    console.error(error);
    process.exit(1);
  }
}

module.exports = { LIMIT_MS, url, pictures, user, password, kind, look, run };
