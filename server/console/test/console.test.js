// Uses the console in a browser, against three members. The tests run in order, and share the cluster.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, renameSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { after, afterEach, test } from "node:test";
import { folder, run, startBrowser, startCluster, startConsole } from "./rig.js";

const MARKUP = `<img src=x onerror="document.title='hacked'">&amp;'#?%`;
const flags = [`--archive-url=${folder}/archive`, "--warning-apply-duration=1ns", "--cors=*"];
const { urls, members, ctl, call, put } = await startCluster(3, flags);
const browser = await startBrowser();
const page = await browser.newPage();
const complaints = [];
page.setDefaultTimeout(90000);
page.on("pageerror", (error) => complaints.push(error.stack));
page.on("console", (line) => /Content Security|Trusted/i.test(line.text()) && complaints.push(line.text()));
page.on("request", (request) => new URL(request.url()).origin === urls[0] || complaints.push(request.url()));
afterEach(() => assert.deepEqual(complaints.splice(0), []));
after(() => browser.close());

const card = (name) => page.getByRole("region", { name, exact: true });
const sees = (text, within = page) => within.getByText(text).first().waitFor();
const press = (name, within = page) => within.getByRole("button", { name, exact: true }).first().click();
const texts = (selector) => page.locator(selector).allTextContents();
const fixture = (name) => readFileSync(new URL(`../../kubernetes-yaml/tests/fixtures/${name}.bin`, import.meta.url));

async function open(name, query = {}) {
  await page.goto("about:blank");
  await page.goto(`${urls[0]}/ui/#${name}?${new URLSearchParams(query)}`);
}

async function logIn(name, password) {
  await page.getByLabel("User").fill(name);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
}

test("an empty store says so, and hostile keys and values stay text", async () => {
  await open("keys");
  await sees("There is no key");
  await press("Start");
  await sees(/^live$/);
  const shown = `${MARKUP}/\\xe2\\x80\\xae\\x0a\\\\\\xff`;
  await call("lease/grant", { ID: 7, TTL: 3600 });
  await put(Buffer.concat([Buffer.from(`${MARKUP}/\u202e\n\\`), Buffer.from([255])]), `${MARKUP}\u202e`, 7);
  await card("Live watch").getByRole("link", { name: shown }).click();
  await sees(`${MARKUP}\\u{202e}`, card("Value"));
  for (const [name, titles] of [
    ["load", ["Leases", "Slow requests"]],
    ["keys", ["Folders and keys"]],
    ["lease", ["Attached keys"]],
  ]) {
    await open(name, { id: "7" });
    for (const title of titles) await sees("<img src=x", card(title));
    assert.equal(await page.locator("main img").count(), 0);
  }
});

test("lists have pages, and the keyboard reaches a key", async () => {
  await Promise.all(Array.from({ length: 35 }, (_, at) => put(`/many/${100 + at}`, "x")));
  await open("keys");
  await sees("36 keys");
  await page.keyboard.press("/");
  await page.keyboard.type("/many/\n");
  await sees("35 keys, 2.5 KiB with 0 B of old versions");
  await sees("11 other keys");
  await card("Folders and keys").getByRole("button", { name: "Next" }).press("Enter");
  await sees("Page 2");
  assert.equal((await texts("tbody tr")).length, 10);
  for (const key of ["Shift+Tab", "Shift+Tab", "Enter"]) await page.keyboard.press(key);
  await sees("x", page.locator(".code"));
  assert.deepEqual(await texts("h1"), ["All keys/many/134"]);
  await page.goBack();
  await sees("Page 2");
});

test("a search finds a part of a name, and a value can be copied and downloaded", async () => {
  await put("/find/a-Needle-b", [0, 255, 65]);
  await open("keys");
  await page.getByLabel("Prefix").fill("nEEdle");
  await page.keyboard.press("Enter");
  await card("Found keys").getByRole("link").click();
  const download = page.waitForEvent("download");
  await press("Download");
  assert.deepEqual([...readFileSync(await (await download).path())], [0, 255, 65]);
  await press("Copy");
  await sees("Copied as base64.");
  await page.context().grantPermissions(["clipboard-read"]);
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), "AP9B");
});

test("ctl console shows the clients of all members, and a member says which ones it lacks", async () => {
  const body = JSON.stringify({ key: btoa("/busy/writer/a") });
  const writer = setInterval(() => fetch(`${urls[2]}/v3/kv/put`, { method: "POST", body }), 200).unref();
  const local = await browser.newPage();
  await local.goto(`${await startConsole([`--endpoints=${urls[0]}`])}#load`);
  await sees("3 of 3 members", local);
  await sees("/busy/writer/", local.getByRole("region", { name: "Busiest prefixes" }));
  clearInterval(writer);
  await local.close();
  await open("load");
  await sees("The clients of m2, m3 are missing here.");
});

test("values have their formats, and two versions have a difference", async () => {
  for (const [value, kind, line] of [
    ["a: 1\nb: 2\n", "YAML", "b: 2"],
    [[0, 255, 65], "hex", "00 ff 41"],
    ["", "text", "The value is empty"],
    [fixture("pod"), "Kubernetes YAML", "kind: Pod"],
    ['{"id":12345678901234567890,"on":true}', "JSON", '"id": 12345678901234567890,'],
    ['{"id":12345678901234567890,"on":"{,}"}', "JSON", '"on": "{,}"'],
  ]) {
    await put("/app/config", value);
    await open("key", { key: "/app/config" });
    await sees(line, card("Value"));
    assert.deepEqual(await texts(".badge"), [kind]);
  }
  await page.getByRole("button", { name: "Compare" }).nth(1).click();
  await sees("from version 5 to 6");
  assert.deepEqual([await texts("del"), await texts("ins")], [['  "on": true'], ['  "on": "{,}"']]);
});

test("a comparison marks the changed part of a long line, and printable Unicode stays as it is", async () => {
  const [key, long] = ["/app-text/cafe\u0301 👩\u200d💻 ❤️", "x".repeat(2500)];
  for (const word of ["old", "newer 👩\u200d💻"]) await put(key, `${long}${word}${long}`);
  await open("key", { key });
  await page.getByRole("button", { name: "Compare" }).nth(1).click();
  await sees("from version 1 to 2");
  assert.deepEqual([await texts("del b"), await texts("ins b")], [["old"], ["newer 👩\u200d💻"]]);
  await open("keys", { prefix: "/app-text/" });
  await page.locator("td a").waitFor();
  assert.deepEqual(await texts("td a"), [key.slice("/app-text/".length)]);
});

test("a key leads to its lease, which shows the time left", async () => {
  await call("lease/grant", { ID: 8, TTL: 100 });
  await put("/leased", "x", 8);
  await open("key", { key: "/leased" });
  await page.getByRole("link", { name: "0000000000000008" }).click();
  await sees(/\d+ s of 100 s/, card("Time left"));
  await call("lease/revoke", { ID: 8 });
  await sees("This lease has ended", card("Time left"));
});

test("the page of a key has its history command, quoted for a shell", async () => {
  await open("key", { key: "/app/config" });
  await sees("holdfast ctl history --diff /app/config", card("Versions"));
  await open("key", { key: "-it's $(a)\\x0a" });
  await sees("holdfast ctl history --diff -- $'-it\\'s $(a)\\x0a'", card("Versions"));
});

test("the values of a Secret reach the browser only on request", async () => {
  const yaml = readFileSync(new URL("../../kubernetes-yaml/tests/fixtures/secret.yaml", import.meta.url), "utf8");
  const [, secret] = /^ {2}password: (\S+)/m.exec(yaml);
  await put("/registry/secrets/default/db", fixture("secret"));
  const answer = page.waitForResponse("**/api/value");
  await open("key", { key: "/registry/secrets/default/db" });
  const sent = await (await answer).text();
  assert.ok(sent.includes("kind: Secret") && !sent.includes(secret) && !sent.includes(atob(secret)), sent);
  await press("Show secret values");
  await sees(secret);
  assert.equal(await page.getByText("fieldsType").count(), 0);
  await press("Show managed fields");
  await sees("fieldsType");
});

test("the root path leads to members, charts, elections and the archive", async () => {
  await ctl(...["m1", "m3"].map((name) => `move-leader ${name} --endpoints=${urls.slice(1)}`));
  await page.goto(urls[0]);
  await sees("3 of 3 voters reachable");
  await sees("The leader handed over.");
  await sees("Restorable from");
  await sees(/^[\d.]+$/, card("Requests a second"));
  assert.equal(await card("Members").locator(".bar").count(), 9);
});

test("a key of a megabyte opens", async () => {
  const key = `long/${"k".repeat(1000000)}`;
  await put(key, "short");
  await open("keys", { prefix: "long/" });
  await page.locator("td a").click();
  await sees("short", card("Value"));
});

test("a narrow, dark window needs no sideways scrolling", async () => {
  await page.setViewportSize({ width: 360, height: 700 });
  await page.emulateMedia({ colorScheme: "dark" });
  for (const name of ["cluster", "keys", "key", "load"]) {
    await open(name, { key: "/app/config" });
    await page.locator("td").first().waitFor();
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360, name);
  }
  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const dark = await background();
  await press("Theme: auto");
  assert.notEqual(await background(), dark);
  await page.setViewportSize({ width: 1280, height: 800 });
});

test("a page of another origin can neither read nor frame the console", async () => {
  const server = createServer((_, answer) => answer.end(`<!doctype html><iframe src="${urls[0]}/ui/"></iframe>`));
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const other = await browser.newPage();
  await other.goto(`http://127.0.0.1:${server.address().port}`);
  assert.match(other.frames()[1].url(), /^chrome-error:/);
  const question = { method: "POST", headers: { "x-holdfast-console": "1" } };
  const reads = (path, options) =>
    other.evaluate(
      (args) =>
        fetch(...args).then(
          () => true,
          () => false,
        ),
      [urls[0] + path, options],
    );
  assert.deepEqual(
    [await reads("/version"), await reads("/ui/"), await reads("/ui/api/folder", question)],
    [true, false, false],
  );
  await other.close();
});

const USERS = [
  "user add root:r",
  "user add bob:b",
  "role add app",
  "user grant-role bob app",
  "role grant-permission app read /app/ --prefix",
  "auth enable",
];

test("a restricted user sees only the permitted keys", async () => {
  await ctl(...USERS);
  await open("keys");
  await logIn("bob", "wrong");
  await sees("invalid user ID or password");
  await ctl("--user=root:r user add robot --no-password");
  const refused = page.waitForResponse("**/api/login");
  await logIn("robot", "any");
  assert.equal((await refused).status(), 400);
  await sees("invalid user ID or password");
  await logIn("bob", "b");
  await sees("1 key,");
  await sees("/app/config", card("Folders and keys"));
  assert.deepEqual(await texts("td a"), ["/app/config"]);
  await open("key", { key: "/many/100" });
  await sees("Permission denied", card("Value"));
  await open("cluster");
  await sees("This page needs the role root.");
  await press("Log out");
  await logIn("root", "r");
  await sees("Healthy");
  await page.getByRole("link", { name: "Users" }).click();
  await sees("bob", card("Users"));
  await sees("read the prefix /app/", card("Roles"));
  await page.goBack();
});

test("an archive that cannot be written needs attention", async () => {
  renameSync(`${folder}/archive`, `${folder}/moved`);
  writeFileSync(`${folder}/archive`, "");
  await ctl("--user=root:r put after 1");
  await sees("The archive lacks the changes");
});

test("lost members, a lost majority and a lost connection are shown", async () => {
  for (const [at, text] of [
    [2, "2 of 3 voters"],
    [1, "This member has no leader"],
    [0, "The member does not answer"],
  ]) {
    members[at].kill("SIGKILL");
    await sees(text);
    if (at === 2) await sees(/m3 is unreachable\..* start it again\. .*member replace/);
    if (at === 0) await sees("start those that are down");
    if (at !== 1) continue;
    await sees("The majority is lost");
    await open("key", { key: "/app/config" });
    await sees(/may be stale, because this member has no leader\..* \d+:\d\d/);
    await open("cluster");
  }
});

test("a nearly full store names its cause and the command that helps, and a fence is shown", async () => {
  const cluster = await startCluster(3, ["--quota-backend-bytes=8400000"]);
  await cluster.put("/config/large", "x".repeat(140000));
  for (let nth = 0; nth < 80; nth++) await cluster.put("/state/hot", "x".repeat(100000));
  const own = await browser.newPage();
  await own.goto(cluster.urls[0]);
  await sees("96 % of its quota", own);
  await sees(/are old versions\. \/state\/hot has 7\.5 MiB/, own);
  await cluster.ctl((await own.locator("code").first().textContent()).replace("holdfast ctl ", ""));
  await sees("Healthy", own);
  const data = `${folder}/${new URL(cluster.urls[2]).port}`;
  renameSync(data, `${data}.moved`);
  await sees("m3 is fenced", own);
  await own.close();
  for (const member of cluster.members) member.kill("SIGKILL");
});

test("a certificate that ends soon is shown, and one without a common name gets the login", async () => {
  const [cert, key] = [`${folder}/nameless.crt`, `${folder}/nameless.key`];
  const request = "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /O=team -addext subjectAltName=IP:127.0.0.1";
  await run("openssl", [...request.split(" "), "-out", cert, "-keyout", key]);
  const tls = [`--cert-file=${cert}`, `--key-file=${key}`, `--trusted-ca-file=${cert}`, "--client-cert-auth"];
  const ctlFlags = ["--cert", cert, "--key", key, "--cacert", cert];
  const cluster = await startCluster(1, tls, { scheme: "https", ctlFlags });
  const local = await browser.newPage();
  await local.goto(await startConsole([`--endpoints=${cluster.urls}`, ...ctlFlags]));
  await sees("A certificate of m1 expires", local);
  await local.close();
  await cluster.ctl(...USERS);
  for (const version of ["--http1.1", "--http2"]) {
    const flags = [version, ...ctlFlags, ..."--noproxy * -H x-holdfast-console:1 -X POST -w %{http_code}".split(" ")];
    assert.match((await run("curl", [...flags, `${cluster.urls}/ui/api/session`])).stdout, /401$/, version);
  }
});

const [cert, key] = [`${folder}/bob.crt`, `${folder}/bob.key`];
const tls = [`--cert-file=${cert}`, `--key-file=${key}`, `--trusted-ca-file=${cert}`, "--client-cert-auth"];
const own = ["--cert", cert, "--key", key, "--cacert", cert];

test("a client certificate names the user, over both versions of HTTP", async () => {
  const request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=bob -addext subjectAltName=IP:127.0.0.1";
  await run("openssl", [...request.split(" "), "-out", cert, "-keyout", key]);
  const cluster = await startCluster(1, tls, { scheme: "https", ctlFlags: own });
  const [origin] = cluster.urls;
  await cluster.ctl("put /app/a 1", "put /other 2", ...USERS);
  const secure = await browser.newPage({
    ignoreHTTPSErrors: true,
    clientCertificates: [{ origin, certPath: cert, keyPath: key }],
  });
  await secure.goto(origin);
  await sees("bob on m1", secure);
  await sees("1 key,", secure);
  await press("Start", secure);
  await sees(/^live$/, secure);
  await cluster.ctl("--user=root:r put /app/new 1");
  await sees("/app/new", secure);
  for (const version of ["--http1.1", "--http2"]) {
    const { stdout } = await run("curl", [
      version,
      ...own,
      "--noproxy",
      "*",
      "-H",
      "x-holdfast-console: 1",
      "-d",
      "",
      `${origin}/ui/api/session`,
    ]);
    assert.deepEqual(JSON.parse(stdout), { member: "m1", user: "bob", is_root: false });
  }
});

test("ctl console needs no certificate in the browser, and keeps its token from other pages", async () => {
  const cluster = await startCluster(1, [...tls, "--enable-console=false"], { scheme: "https", ctlFlags: own });
  await cluster.ctl("put /app/a 1", "put /other 2");
  const address = await startConsole([`--endpoints=${cluster.urls}`, ...own]);
  const local = await browser.newPage();
  await local.goto(address);
  await sees("Healthy", local);
  await cluster.ctl(...USERS);
  await local.getByRole("link", { name: "Keys" }).click();
  await sees("bob on m1", local);
  await sees("1 key,", local);
  await press("Start", local);
  await sees(/^live$/, local);
  await cluster.ctl("--user=root:r put /app/new 1");
  await sees("/app/new", local);

  const received = [];
  const server = createServer((request, answer) => {
    received.push(...request.rawHeaders);
    answer.end("<!doctype html>another page");
  });
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  await local.evaluate((url) => location.assign(url), `http://127.0.0.1:${server.address().port}`);
  await sees("another page", local);
  assert.ok(!received.join().includes(new URL(address).pathname.slice(1, -1)), received.join());
  const question = { method: "POST", headers: { "x-holdfast-console": "1" } };
  await assert.rejects(local.evaluate((args) => fetch(...args), [`${address}api/folder`, question]));
});
