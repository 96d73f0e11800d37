// Sorts the console's lists and uses its administration pages, on the data of console_data.py and hanging.py.
// usage: node console_admin.js MODULES URL PICTURES USER PASSWORD HOSTILE_NAME
"use strict";
const assert = require("node:assert/strict");
const { url, user, password, look, run } = require("./console_browser.js");

const hostile = process.argv[7];
const RATES_LIMIT_MS = 60_000;

run(async (page, errors) => {
  const open = (address) => page.goto(`${url}/console/${address}`);
  const inspect = () => look(page, page.url(), errors);
  const follow = (selector) => Promise.all([page.waitForEvent("load"), page.click(selector)]);
  const press = (label) => follow(`main button:text-is("${label}")`);
  const sortBy = (title) => follow(`thead a:text-is("${title}")`);
  const notice = () => page.textContent("main [role=status], main [role=alert]");
  const text = () => page.textContent("main");
  const rows = () => page.$$eval("tbody tr", (rows) => rows.map((row) => [...row.cells].map((cell) => cell.textContent)));
  const fill = async (fields) => {
    for (const [name, value] of Object.entries(fields)) await page.fill(`#${name}`, value);
  };

  async function signIn(name, secret) {
    await page.context().clearCookies();
    await open("sign-in?to=%2Fconsole%2Ftopics");
    await fill({ user: name, password: secret });
    await press("Sign in");
    assert.match(page.url(), /\/console\/topics$/, `${name} signs in`);
  }

  async function hangingTransaction() {
    await open("transactions/hanging");
    await fill({ idle: "0s" });
    await press("Search");
    assert.deepEqual((await rows()).map((row) => row.slice(0, 3)), [["ledger-0", "4711", "0"]], "a running one is absent");
    const list = page.url();
    await follow("tbody a:text-is('Abort')");
    await inspect();
    await page.check("[name=confirmed]");
    await press("Abort transaction");
    assert.match(await notice(), /Aborted the transaction of producer 4711 in ledger-0/);
    await page.goto(list);
    assert.match(await text(), /No hanging transactions found/);
  }

  async function openTransaction() {
    await open("transactions");
    const [[id, state, duration, partitions]] = await rows();
    assert.deepEqual([id, state, partitions], [hostile, "Ongoing", "1"]);
    assert.match(duration, /^\d+ (s|min)$/);
    await inspect();
    await follow("tbody a");
    assert.deepEqual(await rows(), [["payments", "1"]]);
    await inspect();
    for (const [again, expected] of [["another", /Nothing was aborted/], [hostile, /Aborted the transaction/]]) {
      await page.click("summary");
      await fill({ again });
      await press("Abort");
      assert.match(await notice(), expected);
    }
  }

  // The largest topic and the slowest group are not on the first page of the default order.
  async function sorting() {
    await open("topics");
    assert.ok(!(await text()).includes("web.clicks"));
    await sortBy("Size");
    assert.equal((await rows())[0][0], "web.clicks");
    await sortBy("Bytes in");
    // The page's own refresh must keep the order.
    await page.waitForFunction(() => /^web\.clicks[\d.]+ KiB\/s/.test(document.querySelector("tbody tr").textContent), null,
      { timeout: RATES_LIMIT_MS });
    assert.equal(await page.textContent("[aria-sort=descending]"), "Bytes in");
    await inspect();
    await open("topic?name=orders");
    await sortBy("End offset");
    assert.deepEqual((await rows()).map((row) => row[4]), ["300", "200", "100"]);
    await follow("nav.tabs a:text-is('Groups')");
    assert.deepEqual((await rows())[0].slice(0, 2), ["warehouse-export", "600"]);
    await inspect();
    await follow("a[rel=next]");
    assert.deepEqual((await rows()).map((row) => row[0]), ["billing-02", "billing-01", "billing-00"]);
    await open("groups");
    await sortBy("Lag");
    assert.deepEqual((await rows())[0].slice(0, 2), ["warehouse-export", "600"]);
    await open("nodes");
    await sortBy("Bytes in");
    assert.match((await rows())[0][3], /^[\d.]+ \S*B\/s$/);
  }

  async function configuration() {
    await open("topic/options?name=orders&option=retention.ms");
    await fill({ value: "7d" });
    await press("Save");
    assert.match(await notice(), /to 604800000 \(7 days\)/);
    const [[name, value, source]] = await rows();
    assert.match(name, /^retention\.ms\w+ \w+/, "the overridden option comes first, with its description");
    assert.deepEqual([value, source], ["7 days604800000", "set on this topic"]);
  }

  async function createUser(name, secret, repeated = secret) {
    await open("users/new");
    await fill({ name, password: secret, repeated });
    await press("Create");
    return notice();
  }

  async function users() {
    assert.match(await createUser("ann", "first", "other"), /do not match/);
    assert.match(await createUser("ann", "first"), /Created user ann/);
    assert.match(await createUser("ann", "other"), /already exists/);
    assert.match(await createUser(hostile, "first"), /Created user/);
    assert.deepEqual((await rows()).map((row) => row[0]), [hostile, "admin", "ann"]);
    await follow("tbody a");
    await inspect();
    await page.click("summary:text-is('Delete user')");
    await fill({ again: hostile });
    await press("Delete");
    assert.deepEqual((await rows()).map((row) => row[0]), ["admin", "ann"]);
    await open("user?name=ann");
    await page.click("summary:text-is('Change password')");
    await fill({ password: "second", repeated: "second" });
    await press("Change password");
    assert.match(await notice(), /Changed the password.* SCRAM-SHA-256 and SCRAM-SHA-512.*tokens.*remain valid/);
  }

  async function acls() {
    for (const [principal, name, pattern] of [["User:ann", "ord", "prefixed"], [`User:${hostile}`, hostile, "literal"]]) {
      await open("acls/new");
      await fill({ principal, name });
      await page.selectOption("#pattern", pattern);
      for (const operation of ["read", "write"]) await page.check(`[name=operation][value=${operation}]`);
      await press("Create");
      assert.match(await notice(), /Created 2 ACLs/);
    }
    await open("acls");
    await inspect();
    await follow("tbody a");
    await inspect();
    await press("Delete ACL");
    assert.deepEqual((await rows()).map((row) => [row[0], row[2]]),
      [[`User:${hostile}`, "write"], ["User:ann", "read"], ["User:ann", "write"]]);
    await fill({ name: "orders" });
    await press("Search");
    assert.deepEqual((await rows()).map((row) => row[4]), ["ord prefix", "ord prefix"]);
    await open("acls/new");
    await fill({ principal: "User:eve", name: "orders" });
    await page.check("[name=operation][value=all]");
    await press("Create");
    for (const [operation, expected] of [["read", ["read", "all"]], ["describe", ["read", "write", "all"]]]) {
      await open(`acls?name=orders&operation=${operation}`);
      assert.deepEqual((await rows()).map((row) => row[2]), expected, `the ACLs that allow ${operation}`);
    }
  }

  async function quotas() {
    for (const fields of [{ user: "*", "client-id": hostile, producer_byte_rate: "10MiB" }, { ip: "192.0.2.7", connection_creation_rate: "20" }]) {
      await open("quotas/new");
      await fill(fields);
      await press("Save");
      assert.match(await notice(), /Saved/);
    }
    await inspect();
    await follow("tbody a:has-text('default user')");
    assert.equal(await page.inputValue("#producer_byte_rate"), "10 MiB");
    await inspect();
    await fill({ producer_byte_rate: "", consumer_byte_rate: "512KiB", request_percentage: "half" });
    await press("Save");
    assert.match(await notice(), /'half' is not/);
    await fill({ request_percentage: "" });
    await press("Save");
    await follow("tbody a:has-text('192.0.2.7')");
    await press("Remove all");
    assert.deepEqual(await rows(), [[`default user, client id ${hostile}`, "–", "512 KiB/s", "–", "–", "–"]]);
  }

  // The user has only the ACLs that were created above.
  async function restrictedUser() {
    await signIn("ann", "second");
    await sortBy("Bytes in");
    assert.deepEqual((await rows()).map((row) => row[0]), ["orders"]);
    for (const [address, permission] of [["users", "Describe"], ["acls", "Describe"], ["quotas", "DescribeConfigs"]]) {
      await open(address);
      assert.ok((await text()).includes(`requires ${permission} permission on the cluster`), address);
    }
    await open("transactions");
    assert.deepEqual(await rows(), []);
    await open("quotas/new");
    await fill({ user: "ann", producer_byte_rate: "1GiB" });
    await press("Save");
    assert.match(await notice(), /CLUSTER_AUTHORIZATION_FAILED/);
  }

  // The session ends with the first changed credential, but the old password must not survive for the other mechanism.
  async function ownPassword() {
    await signIn(user, password);
    await open("acls/new");
    await fill({ principal: "User:ann" });
    await page.selectOption("#resource", "cluster");
    await page.check("[name=operation][value=alter]");
    await press("Create");
    await signIn("ann", "second");
    await open("user?name=ann");
    await page.click("summary:text-is('Change password')");
    await fill({ password: "third", repeated: "third" });
    await press("Change password");
    await signIn("ann", "third");
    await assert.rejects(signIn("ann", "second"), /ann signs in/);
  }

  await signIn(user, password);
  for (const step of [hangingTransaction, openTransaction, sorting, configuration, users, acls, quotas, restrictedUser]) {
    await step();
  }
  assert.deepEqual(errors, []);
  await ownPassword();
});
