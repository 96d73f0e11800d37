// Signs in to the console in a real browser, at an identity provider on another site and with a Kerberos password.
// usage: node console_sign_in.js MODULES URL PICTURES
"use strict";
const [modules, url, pictures] = process.argv.slice(2);
const { chromium } = require(`${modules}/playwright-core`);
const axe = require(`${modules}/axe-core`).source;
const assert = require("node:assert/strict");
const { existsSync } = require("node:fs");

const executablePath = process.env.PATH.split(":").map((place) => `${place}/chromium`).find(existsSync);
const LIMIT_MS = 60_000;

async function inspect(page) {
  for (const width of [375, 1280]) {
    await page.setViewportSize({ width, height: 800 });
    await page.screenshot({ path: `${pictures}/sign-in-${width}.png`, fullPage: true });
    assert.ok((await page.evaluate(() => document.documentElement.scrollWidth - innerWidth)) <= 0, "too wide");
    await page.evaluate(axe);
    const { violations } = await page.evaluate(() => axe.run());
    assert.deepEqual(violations.map(({ id }) => id), []);
  }
}

async function signedInAs(page, user) {
  await page.waitForURL(`${url}/console/topics`);
  assert.equal(await page.textContent(".who .data"), user);
}

(async () => {
  const browser = await chromium.launch({ executablePath, args: ["--no-sandbox"] });
  const page = await browser.newPage();
  page.setDefaultTimeout(LIMIT_MS);
  const errors = [];
  page.on("console", (message) => message.type() === "error" && errors.push(message.text()));
  await page.goto(`${url}/console/topics`);
  await inspect(page);
  await page.click("text=Continue with single sign-on");
  await page.click("text=Continue as ann");
  await signedInAs(page, "ann");
  await page.click("text=Sign out");
  await page.waitForURL(/\/console\/sign-in/);

  await page.goto(`${url}/console/topics`);
  await page.selectOption("#account", "kerberos");
  await page.fill("#user", "bob");
  await page.fill("#password", "bob-secret");
  await page.keyboard.press("Enter");
  await signedInAs(page, "bob");
  assert.deepEqual(errors, []);
  await browser.close();
})().catch((error) => {
  console.error(error);
  process.exit(1);
});
