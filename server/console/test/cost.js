// Measures what open consoles cost a member at full load, and how long the pages of a million keys take.
// Usage: HOLDFAST=target/release/holdfast LOADGEN=target/release/loadgen node server/console/test/cost.js
//
// The cost of one console is below the noise, so many are open. This script sends the requests of the pages itself,
// because browsers would take the cores of the member.

import { setTimeout as sleep } from "node:timers/promises";
import { run, startCluster } from "./rig.js";

const [CONSOLES, PAIRS] = [20, 15];
const { urls, ctl } = await startCluster(1, ["--unsafe-no-fsync=false"]);

async function ask(name, body = "", signal = null) {
  const answer = await fetch(`${urls[0]}/ui/api/${name}`, {
    method: "POST",
    headers: { "x-holdfast-console": "1" },
    body,
    signal,
  });
  if (!answer.ok) throw new Error(await answer.text());
  return answer.text();
}

async function load(flags) {
  const common = `--endpoints ${new URL(urls[0]).host} --json --pods --keys 1000000 --key-size 48 --conns 16`;
  return JSON.parse((await run(process.env.LOADGEN, `${common} ${flags}`.split(" "))).stdout);
}

/** One console with all pages that refresh, and a watch of all keys. */
async function look(signal, delay) {
  await sleep(delay);
  while (!signal.aborted) {
    const asked = ["cluster", "history", "archive", "load", "leases", "watch"].map((name) =>
      ask(name, `after=${Date.now() - 2000}`, signal),
    );
    await Promise.all([...asked, sleep(2000, null, { signal })]).catch(
      (error) => signal.aborted || Promise.reject(error),
    );
  }
}

async function putsPerSecond(consoles) {
  const end = new AbortController();
  const open = Array.from({ length: consoles }, (_, at) => look(end.signal, (2000 * at) / consoles));
  const result = await load("--op put --inflight 16 --warmup 0.5 --duration 4");
  end.abort();
  await Promise.all(open);
  await ctl(`compaction --physical ${JSON.parse(await ask("cluster")).revision}`);
  return result.per_second;
}

await load("--op load");
for (const name of ["folder", "treemap"]) {
  const began = performance.now();
  await ask(name);
  console.log(`${name} of a million keys: ${Math.round(performance.now() - began)} ms`);
}
const ratios = [];
for (let pair = 0; pair < PAIRS; pair++) {
  const rates = {};
  for (const consoles of pair % 2 ? [0, CONSOLES] : [CONSOLES, 0]) rates[consoles] = await putsPerSecond(consoles);
  console.log("puts a second, by the number of consoles:", rates);
  ratios.push(rates[CONSOLES] / rates[0]);
}
ratios.sort((a, b) => a - b);
console.log("lowest, median and highest ratio:", [0, PAIRS >> 1, -1].map((at) => ratios.at(at).toFixed(3)).join(", "));
