// Searches, follows, shows, downloads, skips and produces the records that console_records.py has written.
"use strict";
const assert = require("node:assert/strict");
const { readFileSync } = require("node:fs");
const { url, pictures, user, password, look, run } = require("./console_browser.js");

const START_MS = 1_773_064_800_000;
const COMPLETE = "The whole range was searched.";
const address = (tool, query) => `${url}/console/topic/records${tool}?${new URLSearchParams(query)}`;
const text = async (page, selector) => (await page.textContent(selector)).replaceAll("\u202f", "");
const keys = (page) => page.locator("#records td[data-name=key]").allTextContents();

// Waits until a search has ended or paused, and returns its summary.
async function settled(page) {
  await page.waitForSelector("#search-stop", { state: "hidden" });
  return text(page, "#search-state");
}

async function search(page, query) {
  await page.goto(address("/search", { limit: 1_000_000, ...query }));
  return settled(page);
}

// Downloads the records of the page, and keeps the file for the caller of this script.
async function download(page, button = "Download") {
  const [file] = await Promise.all([page.waitForEvent("download"), page.click(`#download button:text-is("${button}")`)]);
  const path = `${pictures}/${file.suggestedFilename()}`;
  await file.saveAs(path);
  return readFileSync(path, "utf8").trimEnd().split("\n").map((line) => JSON.parse(line));
}

async function decoding(page) {
  const value = async (offset) => {
    await page.goto(address("/record", { name: "formats", partition: 0, offset }));
    return text(page, "#record-value > pre");
  };
  assert.deepEqual(JSON.parse((await value(0)).replace("-12345678901234567.890", '"exact"')), {
    day: "1969-07-20", time: "20:17:40.000005", local: "2026-02-25T06:13:20.123", uuid: "00000000-0000-0000-0000-0000000000ff",
    debt: "exact", again: 0.001, tags: { a: [1.5, -2] }, raw: "AP8=", next: null,
  });
  for (const offset of [1, 2]) {
    assert.deepEqual(JSON.parse((await value(offset)).replace("18446744073709551615", '"exact"')), {
      id: "exact", amount: { currency: "EUR", cents: -1999 }, reason: "DAMAGED", at: "2026-02-25T06:13:20Z", notes: { by: "<b>" },
    });
    assert.match(await text(page, "#record-value"), /Protobuf shop\.Payment\.Refund, schema/);
  }
  assert.deepEqual(JSON.parse(await value(3)), { url: "/cart", at: 5 });
  assert.match(await value(4), /^00000000 {2}00 00 00 03 e7 02/);
  assert.match(await text(page, "#record-value"), /schema 999: the registry does not have this schema/);
  await value(5);
  assert.match(await text(page, "#record-value"), /larger than 8 MiB/);
  assert.equal(await value(6), '{\n  "z": 12345678901234567890123.10,\n  "a": []\n}');
  assert.match(await value(7), /<script>window\.attacked=2<\/script>/);
  await value(8);
  assert.match(await text(page, "#record-value"), /Truncated/);
}

async function searching(page) {
  const found = async (query, expected) => {
    assert.ok((await search(page, query)).includes(COMPLETE), JSON.stringify(query));
    assert.deepEqual((await keys(page)).sort(), expected, JSON.stringify(query));
  };
  await found({ name: "orders", value: '"status": "REFUNDED"' }, ["order-48214", "order-48219"]);
  await found({ name: "orders", field: "status = refunded", "ignore-case": "on" }, ["order-48214", "order-48219"]);
  await found({ name: "clicks", field: "CLICK = 29899", "ignore-case": "on", partitions: "199" }, ["user-29899"]);
  await found({ name: "clicks", key: "user-299", match: "exact" }, ["user-299"]);
  assert.match(await text(page, "#search-state"), /1 match in 30000 records/);
  await found({ name: "clicks", header: "trace=t12345.", partitions: "40-50, 7" }, ["user-12345"]);
  const range = { name: "clicks", since: START_MS, until: START_MS + 1000 };
  await found(range, ["user-0", "user-1"]);
  await found({ ...range, late: "on" }, ["user-0", "user-1", "user-29999"]);
  assert.match(await search(page, { name: "ledger", value: "entry" }), /whole range.* 2 matches/);
  assert.match(await search(page, { name: "ledger", value: "entry", committed: "on" }), /whole range.* 1 match /);
  assert.match(await search(page, { name: "formats", key: "avro-key", match: "exact" }), /whole range.* 1 match /);
  assert.match(await search(page, { name: "formats", value: "DAMAGED" }), /incomplete.* 2 matches.* 2 records could not be decoded/);
  await page.goto(address("/search", { name: "clicks", partitions: "300" }));
  assert.match(await text(page, "[role=alert]"), /within 0-299/);
}

async function limits(page) {
  assert.match(await search(page, { name: "clicks", key: "absent", limit: 10_000 }), /Paused at the limit.* in 10000 records/);
  await page.click("#search-continue");
  assert.match(await settled(page), /Paused at the limit.* in 20000 records/);
  // The second step never returns, so the search is still running when it is stopped.
  await page.route(/cursor=/, () => {});
  await page.goto(address("/search", { name: "clicks", value: "/cart" }));
  await page.click("#search-stop");
  assert.match(await settled(page), /not been searched completely/);
  await page.unroute(/cursor=/);
  await page.click("#search-continue");
  await settled(page);
  assert.match(await text(page, "#search-note"), /Paused after 2\d\d matches/);
  await page.click("#search-continue");
  assert.match(await settled(page), /whole range.* 300 matches in 30000 records/);
  assert.equal(new Set(await keys(page)).size, 300);
  assert.deepEqual((await download(page)).map((record) => record.key).sort(), (await keys(page)).sort());
}

async function downloading(page, errors) {
  await page.goto(address("", { name: "formats", at: "3" }));
  assert.match(await text(page, "[role=alert]"), /'3' was ignored/);
  const decoded = await download(page, "Download decoded");
  assert.deepEqual([decoded[1].value.reason, decoded[4].value], ["DAMAGED", { base64: "AAAAA+cC" }]);
  assert.match(decoded[4].value_error, /does not have this schema/);
  assert.equal((await download(page)).length, 9);
  await page.goto(address("", { name: "large" }));
  assert.deepEqual((await download(page)).map((record) => record.offset), [...Array(11).keys()]);
  assert.match(errors.pop(), /413/, "the first request exceeds the size limit");
  const marker = await page.request.get(address("/download", "name=ledger&record=0.0&record=0.1"));
  assert.match(await marker.text(), /no longer has a record at offset 1/);
}

async function resetting(page, errors) {
  const follow = (selector) => Promise.all([page.waitForEvent("load"), page.click(selector)]);
  const offsets = () => page.locator("#partitions tbody td:nth-child(3)").allTextContents();
  await page.goto(`${url}/console/group?id=billing`);
  await follow("a[aria-label='Skip next record of ledger-0']");
  assert.match(await text(page, "#records"), /entry committed/);
  await look(page, page.url(), errors);
  const form = await page.$eval("main form[method=post]", (form) => Object.fromEntries(new FormData(form)));
  await follow("button:text-is('Reset offsets')");
  assert.deepEqual(await offsets(), ["3", "1", "–", "1"]);
  const repeated = await page.request.post(`${url}/console/group/offsets`, { form });
  assert.match(await repeated.text(), /Nothing was skipped/);
  await look(page, `${url}/console/group/offsets?id=billing&topic=orders&partition=1&to=offset&at=1+000`, errors);
  assert.match(await text(page, "[role=alert]"), /from 0 to \d+ for orders-1/);
  await page.fill("#at", "0");
  await follow("button:text-is('Preview')");
  await follow("button:text-is('Reset offsets')");
  assert.deepEqual(await offsets(), ["3", "1", "0", "1"]);
}

async function withoutScript(page) {
  const storageState = await page.context().storageState();
  const plain = await (await page.context().browser().newContext({ javaScriptEnabled: false, storageState })).newPage();
  await plain.goto(address("/search", { name: "clicks", partitions: "7", value: "/cart" }));
  const seen = await keys(plain);
  assert.deepEqual((await download(plain)).map((record) => record.key), seen);
  while (await plain.locator("#search-continue").count()) {
    await plain.goto(url + await plain.getAttribute("#search-continue", "href"));
    seen.push(...await keys(plain));
  }
  assert.deepEqual([seen.length, new Set(seen).size], [100, 100]);
  assert.ok((await text(plain, "#search-state")).includes(COMPLETE));
  await plain.context().close();
}

async function producingAndTailing(page) {
  const form = await page.context().newPage();
  const produce = async (fields, tombstone = false) => {
    await form.goto(address("/produce", { name: "orders" }));
    for (const [name, value] of Object.entries(fields)) await form.fill(`#${name}`, value);
    await form.setChecked("#tombstone", tombstone);
    await form.click("button:has-text('Produce record')");
    return text(form, "main .notice");
  };
  await page.goto(address("/tail", { name: "orders", key: "live" }));
  await produce({ key: "filtered out", value: "a" });
  assert.match(await produce({ key: "live-1", value: "<i>é\nb", headers: "h=1", partition: "2" }), /to partition 2 at offset/);
  assert.equal(await text(form, "#record-value > pre"), "<i>é\nb");
  await page.waitForSelector("#records td:text('live-1'), #records td :text('live-1')");
  await page.click("#tail-pause");
  await produce({ key: "live-2" }, true);
  assert.match(await text(form, "#record-value"), /tombstone/);
  assert.match(await produce({ key: "live-3", value: "kept", partition: "9" }), /no partition '9'/);
  assert.equal(await form.inputValue("#value"), "kept");
  assert.deepEqual(await keys(page), ["live-1"]);
  await page.click("#tail-pause");
  await page.waitForSelector("#records :text('live-2')");
  assert.deepEqual(await keys(page), ["live-2", "live-1"]);
  const forged = await page.request.post(address("/produce", { name: "orders" }), { form: { key: "forged" } });
  assert.equal(forged.status(), 403);
  await page.goto(address("/tail", { name: "clicks", partitions: "0-9", cursor: [0, 1, 2, 3, 4, 5].map((index) => `${index}.0`).join("_") }));
  assert.match(await text(page, "#tail-skipped"), /Skipped 550 records/);
  await form.close();
}

async function signIn(page, name, secret) {
  await page.context().clearCookies();
  await page.goto(`${url}/console/sign-in`);
  await page.fill("#user", name);
  await page.fill("#password", secret);
  await page.keyboard.press("Enter");
  await page.waitForSelector("form.who");
}

// This user may describe the topics, but neither read nor write them.
async function withoutPermissions(page) {
  await signIn(page, "guest", "guest-secret");
  assert.match(await search(page, { name: "orders", key: "order" }), /incomplete.* 0 matches/);
  assert.match(await text(page, "#search-problems"), /not authorized/);
  const file = address("/download", { name: "orders", record: "0.0" });
  assert.match(await (await page.request.get(file)).text(), /cannot be read.*not authorized/);
  await page.goto(address("/produce", { name: "orders" }));
  await page.click("button:has-text('Produce record')");
  assert.match(await text(page, "[role=alert]"), /AUTHORIZATION_FAILED/);
  await page.context().clearCookies();
  assert.match((await page.request.get(file)).url(), /sign-in/);
}

run(async (page, errors) => {
  await signIn(page, user, password);
  for (const test of [decoding, searching, limits, downloading, resetting, withoutScript, producingAndTailing]) await test(page, errors);
  await look(page, address("", { name: "formats" }), errors);
  await look(page, address("/search", { name: "clicks", key: "user-77", limit: 10_000, since: 0, match: "exact" }), errors);
  await look(page, address("/record", { name: "formats", partition: 0, offset: 7 }), errors);
  await look(page, address("/tail", { name: "formats", cursor: "0.6" }), errors);
  await look(page, address("/produce", { name: "orders" }), errors);
  await withoutPermissions(page);
});
