// Uses the console while time passes and members fail. Each test has a cluster and a page of its own.

import assert from "node:assert/strict";
import { readFileSync, renameSync, rmSync } from "node:fs";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { folder, run, startBrowser, startBucket, startCluster, startConsole } from "./rig.js";

const browser = await startBrowser();
after(() => browser.close());

const ROOT = ["user add root:r", "user grant-role root root", "auth enable"];
const range = (count) => Array.from({ length: count }, (_, at) => at);

function scene(name, size, flags, options, play) {
  test(name, async (context) => {
    const [cluster, page, errors] = [await startCluster(size, flags, options), await browser.newPage(), []];
    context.after(async () => {
      await page.close();
      for (const member of cluster.members) member.kill("SIGKILL");
    });
    page.setDefaultTimeout(90000);
    page.on("pageerror", (error) => errors.push(error.stack));
    const card = (name) => page.getByRole("region", { name, exact: true });
    const sees = (text, within = page) => within.getByText(text).first().waitFor();
    const press = (name, within = page) => within.getByRole("button", { name, exact: true }).first().click();
    const tools = {
      page,
      card,
      sees,
      press,
      open: (hash) => page.goto(`${cluster.urls[0]}/ui/#${hash}`),
      relay: async (hash, ...more) =>
        page.goto(`${await startConsole([`--endpoints=${cluster.urls}`, ...more])}#${hash}`),
      async download() {
        const download = page.waitForEvent("download");
        await press("Download");
        return readFileSync(await (await download).path(), "utf8");
      },
      async watch() {
        await press("Start");
        await sees(/^live$/);
      },
      /** The cells of one column, on all pages of the watch. */
      async column(title) {
        const [cells, next] = [[], card("Live watch").getByRole("button", { name: "Next" })];
        for (let number = 2; ; number++) {
          cells.push(...(await card("Live watch").locator(`td[data-title="${title}"]`).allTextContents()));
          if (!(await next.count()) || (await next.getAttribute("aria-disabled")) === "true") return cells;
          await next.click();
          await sees(`Page ${number}`, card("Live watch"));
        }
      },
    };
    await play({ ...cluster, ...tools });
    assert.deepEqual(errors, []);
  });
}

scene("a reload shows the newest version, on any page of the versions", 1, [], {}, async (it) => {
  for (const nth of range(25)) await it.put("a", `value ${nth + 1}`);
  await it.open("key?key=a");
  await it.press("Next", it.card("Versions"));
  await it.sees("Page 2");
  await it.page.reload();
  await it.sees(/version 25 · revision 26/, it.card("Value"));
  await it.sees(/read at \d\d:\d\d:\d\d from m1/, it.card("Value"));
  assert.equal(await it.download(), "value 25");
  await it.press("Show", it.card("Versions"));
  await it.sees(/This is version 15, .* has version 25 now/);
});

scene("an open key says when it has changed, and its download outlasts a compaction", 1, [], {}, async (it) => {
  await it.put("a", "first");
  await it.open("key?key=a");
  await it.sees("first", it.card("Value"));
  await it.ctl("put b 1", "put b 2", "compaction 4");
  assert.equal(await it.download(), "first");
  await it.put("a", "second");
  await it.sees("The key has version 2 now");
  await it.ctl("compaction 5");
  await it.press("Download");
  await it.sees("a compaction has removed it");
  await it.press("Show the newest");
  await it.sees("second", it.card("Value"));
  await it.ctl("del a");
  await it.sees("The key has been deleted.");
});

for (const [fault, strike] of [
  ["restart", (it) => it.restart(0)],
  ["hang", (it) => it.members[0].kill("SIGSTOP")],
]) {
  scene(`a watch has each change once across a ${fault} of its member`, 3, [], { called: 2 }, async (it) => {
    await it.ctl(`move-leader m3 --endpoints=${it.urls.slice(0, 2)}`);
    await it.relay("keys");
    await it.watch();
    await it.sees("from m1", it.card("Live watch"));
    const keys = range(40).map((nth) => `k${nth}`);
    for (const key of keys) {
      if (key === "k10") await strike(it);
      await it.put(key, "");
    }
    await it.sees("k39", it.card("Live watch"));
    if (fault === "hang") await it.sees(/from m[23]/, it.card("Live watch"));
    assert.deepEqual(await it.column("Key"), keys.reverse());
  });
}

scene("a watch is not live while its only member hangs, and shows a gap after a compaction", 1, [], {}, async (it) => {
  await it.open("keys");
  const watches = [];
  it.page.on("request", (asked) => asked.url().endsWith("/watch") && watches.push(asked));
  await it.watch();
  // The silence of a store without writes is no fault.
  await sleep(8000);
  assert.equal(watches.length, 1);
  it.members[0].kill("SIGSTOP");
  await it.sees("reconnecting");
  await it.page.context().setOffline(true);
  it.members[0].kill("SIGCONT");
  await it.ctl("put a 1", "put a 2", "put b 3", "compaction 4");
  await it.page.context().setOffline(false);
  await it.sees(/^b$/, it.card("Live watch"));
  assert.deepEqual(await it.column("Key"), ["b", "Changes up to here are missing after a compaction or a restore."]);
});

scene("a watch shows a gap after a restore, and after an empty start", 1, [], {}, async (it) => {
  const data = `${folder}/${new URL(it.urls[0]).port}`;
  await it.ctl("put a 1", `snapshot save ${data}.db`);
  await it.open("keys");
  await it.watch();
  await it.restart(0, async () => {
    rmSync(data, { recursive: true });
    const peer = [`--initial-cluster=m1=${it.peers[0]}`, `--initial-advertise-peer-urls=${it.peers[0]}`];
    await run(process.env.HOLDFAST, [
      "util",
      "snapshot",
      "restore",
      `${data}.db`,
      `--data-dir=${data}`,
      "--name=m1",
      ...peer,
    ]);
  });
  await it.sees("after a compaction or a restore");
  await it.put("restored", "1");
  await it.sees("restored", it.card("Live watch"));
  await it.restart(0, () => rmSync(data, { recursive: true }));
  await it.sees("The store has gone back");
  await it.put("empty", "1");
  await it.sees("empty", it.card("Live watch"));
  assert.equal((await it.column("Key")).length, 2);
});

scene("a large delete is one row, and the list is still there after a visit to a key", 1, [], {}, async (it) => {
  await Promise.all(range(250).map((nth) => it.put(`many/${nth}`, "")));
  await it.open("keys");
  await it.watch();
  await it.ctl("del many/ --prefix");
  await sleep(500);
  await it.put("after", "1");
  await it.card("Live watch").getByRole("link", { name: "after" }).click();
  await it.sees("version 1", it.card("Value"));
  await it.put("away", "1");
  await it.page.goBack();
  await it.sees("away", it.card("Live watch"));
  assert.deepEqual(await it.column("Key"), ["away", "after", "250 deletes"]);
});

scene("the changes of two grants are in the order of their revisions", 1, [], {}, async (it) => {
  const grants = ["a/", "c/"].map((prefix) => `role grant-permission two readwrite ${prefix} --prefix`);
  await it.ctl("user add bob:b", "role add two", "user grant-role bob two", ...grants, ...ROOT);
  await it.relay("keys", "--user=bob:b");
  await it.watch();
  // After an absence, the member sends the changes of one grant after the other.
  await it.page.getByRole("link", { name: "Users" }).click();
  await it.ctl(...range(6).map((nth) => `--user=bob:b put ${nth % 2 ? "c" : "a"}/${nth} x`));
  await it.page.goBack();
  for (const key of ["a/4", "c/5"]) await it.sees(key, it.card("Live watch"));
  assert.deepEqual(await it.column("Revision"), ["7", "6", "5", "4", "3", "2"]);
});

scene(
  "the advice for a full store follows a delete, and frees the space",
  1,
  ["--quota-backend-bytes=8400000"],
  {},
  async (it) => {
    for (const nth of range(90)) await it.put(`/big/${nth}`, "x".repeat(100000)).catch(() => {});
    await it.open("cluster");
    await it.sees("are current keys and values");
    await it.sees("Alarm NOSPACE");
    assert.equal(await it.page.getByText("disarm").count(), 0);
    await it.ctl("del /big/ --prefix");
    // The old advice would stay for a minute.
    await it.page.getByText("are old versions").waitFor({ timeout: 40000 });
    await it.ctl((await it.page.locator("code").first().textContent()).replace("holdfast ctl ", ""));
    await it.sees("Healthy");
  },
);

scene("the load of a restarted member returns under a password", 3, [], {}, async (it) => {
  await it.ctl(...ROOT);
  await it.relay("load", "--user=root:r");
  await it.sees("3 of 3 members");
  it.members[2].kill("SIGSTOP");
  await it.sees("2 of 3 members");
  it.members[2].kill("SIGCONT");
  await it.restart(2);
  await it.ctl(`--user=root:r --endpoints=${it.urls[2]} get a`);
  await it.page.reload();
  await it.sees("3 of 3 members");
});

scene("the name and the charts follow a move to another member", 3, [], {}, async (it) => {
  await it.relay("cluster");
  await it.sees("m1, last hour");
  await it.sees(/^[\d.]+$/, it.card("Requests a second"));
  const whole = it.page.waitForRequest((asked) => asked.url().endsWith("/history") && asked.postData() === "after=0");
  it.members[0].kill("SIGKILL");
  await whole;
  await it.sees(/m[23], last hour/);
  await it.sees(/^m[23]$/, it.page.locator("header.top"));
  assert.match(await it.page.title(), /m[23]/);
});

scene("ctl console passes over a first endpoint that serves no clients", 3, [], { called: 2 }, async (it) => {
  await it.ctl(`move-leader m3 --endpoints=${it.urls.slice(0, 2)}`, "put a 1");
  const data = `${folder}/${new URL(it.urls[0]).port}`;
  renameSync(data, `${data}.moved`);
  await it.page.goto(it.urls[2]);
  await it.sees("m1 is fenced");
  await it.ctl("put b 1", "put c 1");
  await it.relay("keys");
  await it.sees(/3 keys, .* from m[23]/);
  assert.equal(await it.page.getByText("may be stale").count(), 0);
});

const bucket = await startBucket();
after(() => bucket.server.closeAllConnections());

scene(
  "an archive in an S3 server is listed",
  1,
  ["--archive-url=s3://backups/one"],
  { env: bucket.env },
  async (it) => {
    await it.put("a", "1");
    await it.open("cluster");
    await it.sees("Restorable from", it.card("Archive"));
    await it.sees(/^\d+ to \d+$/, it.card("Archive"));
    await it.sees(/iB, listed at/, it.card("Archive"));
  },
);

scene("the sizes of a long history are marked as estimates", 1, [], {}, async (it) => {
  for (const _ of range(90)) await it.put("/hot", "x".repeat(1000000));
  await it.open("keys");
  await it.sees(/1 key, ≈ [789]\d(\.\d)? MiB/, it.card("What fills it"));
  assert.doesNotMatch(await it.card("Folders and keys").locator("tbody").textContent(), /≈/);
});
