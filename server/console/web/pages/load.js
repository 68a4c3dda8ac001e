// The page of the load, and the page of a lease's keys.

import { ask, isRelayed, read, readPage, repeat } from "../api.js";
import { element, update } from "../dom.js";
import * as format from "../format.js";
import {
  badge,
  bar,
  card,
  delivered,
  detail,
  keyLink,
  leaseLink,
  list,
  paged,
  prefixLink,
  table,
  warning,
} from "../widgets.js";

const PATIENCE_MS = 1500;

/** @type {Record<string, number>} */
const PHASE_HUES = { admission: 75, queue: 330, disk: 20, replication: 285, apply: 145, answer: 185 };

/** @param {{ client: string, user?: string, member?: string }} row */
const client = ({ client, user, member }) => [client, detail(`${user ?? ""} at ${member}`)];

/** @param {Traffic} row */
const subject = (row) => (row.prefix ? prefixLink(row.prefix) : detail(row.other));

/** @type {Column<Traffic>[]} */
const RATES = [
  ["Share", (it) => [`${format.count(it.share * 100)} %`, bar(it.share)], "usage"],
  ["Requests/s", (it) => format.rate(it.requests), "number rate"],
  ["Writes/s", (it) => format.rate(it.writes), "number rate"],
  ["In/s", (it) => format.bytes(it.received), "number rate"],
  ["Out/s", (it) => format.bytes(it.sent), "number rate"],
];

/** @type {Column<SlowCall>[]} */
const SLOW = [
  ["Time", (it) => format.time(it.time), "nowrap"],
  ["Client", client],
  [
    "Request",
    (it) => [
      `${it.method} `,
      it.error && badge(it.error, "bad"),
      element("div", "detail key", format.shortened(it.request)),
    ],
  ],
  ["Answer", (it) => it.bytes !== null && format.bytes(it.bytes), "number"],
  ["Took", (it) => format.duration(it.seconds), "number"],
  ["Phases", phases, "quarter"],
];

/** @type {Column<LaggingWatch>[]} */
const WATCHES = [
  ["Client", client],
  ["Watches", (it) => [it.prefix && prefixLink(it.prefix), detail(it.cause)]],
  ["Behind", (it) => [format.duration(it.seconds), detail(format.counted(it.revisions, "revision"))], "number"],
];

/** @type {Column<Flow>[]} */
const FLOWS = [
  ["Client", client],
  ["Prefix", (it) => (it.prefix ? prefixLink(it.prefix) : detail("no folder"))],
  ["Waiting writes", (it) => format.count(it.writes), "number"],
];

/** @type {Column<Lease>[]} */
const LEASES = [
  ["Lease", (it) => leaseLink(it.id)],
  ["Time left", timeLeft, "usage"],
  ["Keys", (it) => `${format.count(it.keys)}${it.has_more_keys ? "+" : ""}`, "number"],
  ["First key", (it) => it.first_key && element("span", "key", it.first_key)],
];

/** @param {URLSearchParams} _ @param {AbortSignal} signal */
export function loadPage(_, signal) {
  const idle = "No client has called in the last seconds.";
  const clients = list(table([["Client", client, "quarter"], ["Mostly", subject], ...RATES], idle), 5, "clients");
  const prefixes = list(
    table(
      [
        ["Prefix", subject, "quarter"],
        [
          "Mostly from",
          (it) => [it.client, detail([it.user, it.port && `port ${it.port}`].filter(Boolean).join(", "))],
        ],
        ...RATES,
      ],
      idle,
    ),
    5,
    "prefixes",
  );
  const slow = list(table(SLOW, "No request was slow since the start."), 5, "slow");
  const watches = list(table(WATCHES, "All watchers keep up."), 5, "watches");
  const flows = list(table(FLOWS, "No write waits for its turn."), 5, "flows");
  const leases = paged((from) => readPage("leases", { from }, signal), table(LEASES, "There is no lease."), "leases");
  const [missing, period, delays] = [element("div", "stack"), element("span"), element("span")];
  const { root, attempt } = delivered(
    missing,
    card("Busiest clients", period, clients.root),
    card("Busiest prefixes", null, prefixes.root),
    card("Slow requests", null, slow.root),
    element("div", "pair", card("Lagging watchers", null, watches.root), card("Delayed flows", delays, flows.root)),
    card("Leases", null, leases.root),
  );

  /** The last report of each member, or why there is none. @type {Map<string, Load | string>} */
  const reports = new Map();
  /** The members whose answers are under way. A silent one must not delay the others. @type {Set<string>} */
  const asked = new Set();
  /** @type {Member[]} */
  let members = [];

  /** @param {Member} member @param {boolean} isOwn */
  async function fetchReport({ id, problem, etcd }, isOwn) {
    if (!isOwn && !isRelayed) return "“ctl console” and “ctl top” show all members.";
    if (etcd !== null) return "It runs etcd.";
    if (problem) return `It is ${problem}.`;
    return ask("load", { member: id }, signal).catch((error) => String(error.message));
  }

  async function refresh() {
    const cluster = await ask("cluster", {}, signal);
    members = cluster.members;
    const answers = members.map(async (member) => {
      // Its last report is too old to be added to the others.
      if (asked.has(member.id)) return void reports.delete(member.id);
      asked.add(member.id);
      reports.set(member.id, await fetchReport(member, member.id === cluster.own));
      asked.delete(member.id);
    });
    await Promise.race([Promise.all(answers), new Promise((late) => setTimeout(late, PATIENCE_MS))]);
    show();
  }

  function show() {
    /** @type {(Load & { member: string })[]} */
    const loads = [];
    /** @type {Map<string, string[]>} */
    const absent = new Map();
    for (const { id, name } of members) {
      const report = reports.get(id) ?? "It has not answered yet.";
      if (typeof report === "string") absent.set(report, [...(absent.get(report) ?? []), name || id]);
      else loads.push({ ...report, member: name });
    }
    /** @template Row @param {(load: Load) => Row[]} of */
    const all = (of) => loads.flatMap((load) => of(load).map((row) => ({ ...row, member: load.member })));
    /** @param {(load: Load) => number} of */
    const sum = (of) => loads.reduce((total, load) => total + of(load), 0);
    const cost = sum(({ clients: [first] }) => (first ? first.cost / first.share : 0));
    const seconds = format.count(Math.max(0, ...loads.map((it) => it.seconds)));
    const notes = [...absent].map(([why, names]) => `The clients of ${names.join(", ")} are missing here. ${why}`);
    update(missing, notes.map(warning));
    update(period, `${loads.length} of ${format.counted(members.length, "member")}, last ${seconds} s`);
    const [delayed, refused] = [sum((it) => it.delayed_writes), sum((it) => it.refused_writes)].map(format.count);
    update(delays, `${delayed} delayed and ${refused} refused since the start`);
    clients.set(
      summed(
        all((it) => it.clients),
        (it) => `${it.client} ${it.user}`,
        cost,
      ),
    );
    prefixes.set(
      summed(
        all((it) => it.prefixes),
        (it) => `${it.prefix} ${it.other}`,
        cost,
      ),
    );
    slow.set(all((it) => it.slow).sort((a, b) => b.time - a.time));
    watches.set(all((it) => it.watches).sort((a, b) => b.seconds - a.seconds));
    flows.set(all((it) => it.flows).sort((a, b) => b.writes - a.writes));
  }
  repeat(signal, () => attempt(refresh));
  repeat(signal, leases.refresh);
  return [element("h1", "unseen", "Load"), root];
}

/** @param {URLSearchParams} query @param {AbortSignal} signal */
export function leasePage(query, signal) {
  const id = query.get("id") ?? "";
  /** @type {Column<string>[]} */
  const columns = [["Key", (key) => keyLink(key)]];
  const keys = paged(
    (from) => readPage("lease", { id, from }, signal),
    table(columns, "This lease has no keys, or has ended."),
    "keys",
  );
  const [left, source] = [element("div", "padded"), element("span")];
  const { root, attempt } = delivered(card("Time left", source, left));
  async function refresh() {
    const { answer, origin } = await read("ttl", { id }, signal).catch((error) => {
      throw error.cause === 404
        ? new Error("This member runs an older release. The page Load has the time left.")
        : error;
    });
    update(left, answer ? timeLeft(answer) : "This lease has ended, or has never existed.");
    update(source, format.origin(origin));
  }
  repeat(signal, () => attempt(refresh));
  repeat(signal, keys.refresh);
  return [element("h1", "", `Lease ${format.shortened(id)}`), root, card("Attached keys", null, keys.root)];
}

/** @param {{ left?: number, granted: number }} lease */
function timeLeft({ left, granted }) {
  return [
    left === undefined ? "unknown" : format.duration(left),
    ` of ${format.duration(granted)}`,
    bar((left ?? 0) / granted),
  ];
}

/**
 * Adds up the rows that several members have for one client or prefix. The busiest row names the sum.
 * @param {(Traffic & { member: string })[]} rows @param {(row: Traffic) => string} group @param {number} cost Of all traffic.
 */
function summed(rows, group, cost) {
  /** @type {Map<string, Traffic & { member: string }>} */
  const sums = new Map();
  for (const row of rows.sort((a, b) => b.cost - a.cost)) {
    const sum = sums.get(group(row));
    if (sum) {
      for (const rate of /** @type {const} */ (["requests", "writes", "received", "sent", "cost"]))
        sum[rate] += row[rate];
      sum.member += `, ${row.member}`;
    } else sums.set(group(row), row);
  }
  return [...sums.values()].map((sum) => ({ ...sum, share: sum.cost / cost })).sort((a, b) => b.cost - a.cost);
}

/** @param {SlowCall} call */
function phases(call) {
  const shown = call.phases.filter(([, seconds]) => seconds * 50 >= call.seconds);
  const parts = shown.map(([name, seconds]) =>
    element("i", { title: name, style: `flex: ${seconds * 1000}; --hue: ${PHASE_HUES[name] ?? 240};` }),
  );
  return [
    element("div", "bar phases", parts),
    detail(shown.map(([name, seconds]) => `${name} ${format.duration(seconds)}`.replaceAll(" ", "\u00a0")).join(", ")),
  ];
}
