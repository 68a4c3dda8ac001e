// The page of the load on this member, and the page of a lease's keys.

import { ask, repeat } from "./api.js";
import { address, element, update } from "./dom.js";
import * as format from "./format.js";
import { badge, bar, card, delivered, detail, keyLink, list, paged, prefixLink, table } from "./widgets.js";

/** @type {Record<string, number>} */
const PHASE_HUES = { admission: 75, queue: 330, disk: 20, replication: 285, apply: 145, answer: 185 };

/** @param {{ client: string, user: string }} row */
const client = ({ client, user }) => [client, user && detail(user)];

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
  ["Client", (it) => it.client],
  ["Prefix", (it) => (it.prefix ? prefixLink(it.prefix) : detail("no folder"))],
  ["Waiting writes", (it) => format.count(it.writes), "number"],
];

/** @type {Column<Lease>[]} */
const LEASES = [
  ["Lease", (it) => element("a", { class: "key", href: address("lease", { id: it.id }) }, it.id)],
  [
    "Time left",
    (it) => [
      it.left === undefined ? "unknown" : format.duration(it.left),
      ` of ${format.duration(it.granted)}`,
      bar((it.left ?? 0) / it.granted),
    ],
    "usage",
  ],
  ["Keys", (it) => `${format.count(it.keys)}${it.has_more_keys ? "+" : ""}`, "number"],
  ["First key", (it) => it.first_key && element("span", "key", it.first_key)],
];

/** @param {URLSearchParams} _ @param {AbortSignal} signal */
export function loadPage(_, signal) {
  const idle = "No client has called this member in the last seconds.";
  const clients = list(table([["Client", client, "quarter"], ["Mostly", subject], ...RATES], idle), 5);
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
  );
  const slow = list(table(SLOW, "No request was slow since this member started."), 5);
  const watches = list(table(WATCHES, "All watchers keep up."), 5);
  const flows = list(table(FLOWS, "No write waits for its turn."), 5);
  const leases = paged((from) => ask("leases", { from }, signal), table(LEASES, "There is no lease."));
  const [period, delays] = [element("span"), element("span")];
  const { root, attempt } = delivered(
    card("Busiest clients", period, clients.root),
    card("Busiest prefixes", null, prefixes.root),
    card("Slow requests", null, slow.root),
    element("div", "pair", card("Lagging watchers", null, watches.root), card("Delayed flows", delays, flows.root)),
    card("Leases", null, leases.root),
  );

  async function refresh() {
    const load = await ask("load", {}, signal);
    update(period, `this member, last ${format.count(load.seconds)} s`);
    update(
      delays,
      `${format.count(load.delayed_writes)} delayed and ${format.count(load.refused_writes)} refused since the start`,
    );
    clients.set(load.clients);
    prefixes.set(load.prefixes);
    slow.set(load.slow);
    watches.set(load.watches);
    flows.set(load.flows);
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
    (from) => ask("lease", { id, from }, signal),
    table(columns, "This lease has no keys, or has ended."),
  );
  keys.refresh();
  return [element("h1", "", `Lease ${format.shortened(id)}`), card("Attached keys", null, keys.root)];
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
