// Walks through the console in a real browser: each kind of page, light, dark, and on a phone. What is wrong fails the script.
// usage: node console.js MODULES URL PICTURES [USER PASSWORD]
"use strict";
const assert = require("node:assert/strict");
const { LIMIT_MS, url, user, password, kind, look, run } = require("./console_browser.js");

async function walk(page, told) {
  const [open, seen] = [[`${url}/console/`], new Set()];
  while (open.length > 0) {
    const address = open.shift();
    if (seen.has(kind(address))) continue;
    seen.add(kind(address));
    await look(page, address, told);
    open.push(...(await page.evaluate(() => [...document.links].map((link) => link.href.split("#")[0]))));
  }
  return seen;
}

// Under the pointer a chart says what it shows.
async function point(page) {
  await page.goto(`${url}/console/performance`);
  await page.waitForSelector('.line[d^="M"]', { state: "attached" });
  // A refresh of the page replaces the chart and its tooltip, and a busy node may not have a recent sample yet.
  const deadline = Date.now() + LIMIT_MS;
  let tooltip;
  while (tooltip === undefined) {
    assert.ok(Date.now() < deadline, "the chart shows no tooltip");
    const { x, y, width, height } = await page.evaluate(() => document.querySelector(".plot").getBoundingClientRect().toJSON());
    await page.mouse.move(0, 0);
    await page.mouse.move(x + width * 0.99, y + height / 2);
    [tooltip] = await page.locator(".tooltip").allTextContents();
  }
  assert.match(tooltip, /produced [\d.]+ \S*B\/s/);
  await page.mouse.move(0, 0);
  assert.equal(await page.locator(".tooltip").count(), 0);
}

// What a person changes, by keyboard where that is how it is done.
async function change(page) {
  const notice = () => page.textContent("[role=status]");
  await page.goto(`${url}/console/topics/new`);
  await page.fill("#name", "made-here");
  await page.fill("#partitions", "2");
  await page.fill("#options", "retention.ms=3600000");
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await page.waitForURL(/\/console\/topic\?name=made-here/);
  assert.match(await notice(), /Created/);
  await page.goto(`${url}/console/topic/options?name=made-here&option=retention.ms`);
  assert.equal(await page.inputValue("#value"), "3600000");
  await page.fill("#value", "soon");
  await page.keyboard.press("Enter");
  assert.match(await notice(), /retention\.ms/, "the console names the option");
  await page.goto(`${url}/console/topic/options?name=made-here&option=cleanup.policy`);
  await page.fill("#value", "tidy");
  await page.keyboard.press("Enter");
  assert.match(await notice(), /cleanup\.policy.*INVALID_CONFIG/, "the broker says what is wrong");
  assert.equal(await page.inputValue("#value"), "tidy", "a rejected value can be corrected");
  await page.goto(`${url}/console/topic?name=made-here`);
  await page.click("summary:has-text('Delete')");
  await page.fill("#again", "made-here");
  await page.keyboard.press("Enter");
  await page.waitForURL(/\/console\/topics/);
  assert.match(await notice(), /Deleted/);
  await page.goto(`${url}/console/groups?kind=classic`);
  await page.click("#groups tbody a");
  await page.click("summary:has-text('Reset offsets')");
  await page.selectOption("#to", "Latest");
  await page.click("button:has-text('Preview')");
  await page.click("button:has-text('Reset offsets')");
  assert.match(await notice(), /were reset/);
  await page.click("summary:has-text('Delete the offsets')");
  await page.click("button:has-text('Delete offsets')");
  await page.waitForSelector("[role=status]:has-text('Deleted the offsets for topic orders')");
}

run(async (page, told) => {
  if (user) {
    await look(page, `${url}/console/sign-in?to=%2Fconsole%2Ftopics`, told);
    await page.fill("#user", user);
    await page.fill("#password", `not ${password}`);
    await page.keyboard.press("Enter");
    await page.waitForSelector("[role=alert]");
    // The browser itself tells of the refusal.
    told.length = 0;
    await page.fill("#password", password);
    await page.keyboard.press("Enter");
    await page.waitForURL(/\/console\/topics$/);
  }
  const seen = await walk(page, told);
  await point(page);
  if (user) {
    await change(page);
    await page.click("text=Sign out");
    await page.waitForURL(/\/console\/sign-in/);
    const answer = await page.goto(`${url}/console/topics`);
    assert.match(answer.url(), /sign-in/, "the session is over");
  }
  [...seen].forEach((kind) => console.log(`seen ${kind}`));
});
