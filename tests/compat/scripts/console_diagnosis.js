// Checks the charts and the diagnoses in a real browser, at desktop and phone size, and saves screenshots.
// usage: node console_diagnosis.js MODULES URL PICTURES PAGE...
"use strict";
const [modules, url, pictures, ...pages] = process.argv.slice(2);
const { chromium } = require(`${modules}/playwright-core`);
const axe = require(`${modules}/axe-core`).source;
const assert = require("node:assert/strict");
const { existsSync } = require("node:fs");

const executablePath = process.env.PATH.split(":").map((place) => `${place}/chromium`).find(existsSync);
const LIMIT_MS = 60_000;
// This zone has no daylight saving time, and its offset is not a whole hour.
const ZONE = { id: "Asia/Kolkata", name: "GMT+5:30", offsetMs: 330 * 60_000 };
const VIEWS = [
  { name: "desktop", colorScheme: "light", viewport: { width: 1280, height: 900 } },
  { name: "phone", colorScheme: "dark", viewport: { width: 375, height: 740 } },
];

async function checkTimes(page, address) {
  const read = (selector) => page.$$eval(selector, (all) => all.map((it) => ({ ...it.dataset, text: it.textContent })));
  const [zones, times] = [await read("[data-zone]"), await read("[data-clock], [data-moment]")];
  assert.ok(zones.length > 0 && times.length > 0, `${address} has no clock times`);
  zones.forEach(({ text }) => assert.equal(text, ZONE.name, address));
  for (const { clock, moment, text } of times) {
    const local = new Date(Number(clock ?? moment) + ZONE.offsetMs).toISOString().replace("T", " ");
    assert.equal(text, clock ? local.slice(11, 16) : local.slice(0, 19), address);
  }
}

async function check(page, address) {
  assert.equal((await page.goto(`${url}/console/${address}`)).status(), 200, address);
  await checkTimes(page, address);
  await page.evaluate(axe);
  for (const { name, colorScheme, viewport } of VIEWS) {
    await page.setViewportSize(viewport);
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: `${pictures}/${address.replace(/\W+/g, "-")}-${name}.png`, fullPage: true });
    const excess = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
    assert.ok(excess <= 0, `${address} is ${excess} pixels too wide: ${name}`);
    const { violations } = await page.evaluate(() => axe.run());
    const found = violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => node.html).join("\n    ")}`);
    assert.deepEqual(found, [], `${address}: ${name}`);
  }
  assert.equal(await page.evaluate(() => window.attacked), undefined, `${address} runs a client id`);
}

(async () => {
  const browser = await chromium.launch({ executablePath, args: ["--no-sandbox"] });
  const page = await (await browser.newContext({ timezoneId: ZONE.id })).newPage();
  page.setDefaultTimeout(LIMIT_MS);
  const errors = [];
  page.on("console", (message) => message.type() === "error" && errors.push(message.text()));
  page.on("pageerror", (error) => errors.push(String(error)));
  // A refresh during the accessibility check would replace the elements that it is examining.
  await page.addInitScript(() => sessionStorage.setItem("paused", "yes"));
  for (const address of pages) await check(page, address);
  // The refreshed parts arrive with times in UTC.
  const before = await page.$("[data-live] [data-zone]");
  await page.click("#updates");
  await before.waitForElementState("hidden");
  await checkTimes(page, "the refreshed page");
  assert.deepEqual(errors, []);
  await browser.close();
})().catch((error) => {
  console.error(error);
  process.exit(1);
});
