// What needs attention in a cluster, and what helps.

import { ask } from "../api.js";
import { element, update } from "../dom.js";
import * as format from "../format.js";
import { card, entryLink, failure, loading } from "../widgets.js";
import { stored } from "./treemap.js";

/** Seconds. A change normally reaches the archive within two. */
const ARCHIVE_LAG_MAX = 20;
/** The alert rules use the same time. */
const CERTIFICATE_MS = 7 * 24 * 3600 * 1000;
const EXPLANATION_AGE_MS = 60000;
/** The share of a quota or of a disk from which it needs attention. */
export const NEARLY_FULL = 0.85;

/** @type {Record<string, string>} */
const ALARMS = {
  NOSPACE: "Puts are refused. Delete keys and compact, or add space. Then run “ctl alarm disarm”.",
  CORRUPT: "Its data differ from those of the other members. Replace it with “ctl member replace”.",
};

/** @param {Cluster} cluster @param {string} id */
export const nameOf = (cluster, id) => cluster.members.find((it) => it.id === id)?.name || id;

/** @param {Usage | null | undefined} usage */
const share = (usage) => (usage?.[1] ? usage[0] / usage[1] : 0);

/** @param {number} value */
const percent = (value) => `${Math.floor(value * 100)} %`;

/** @param {Cluster} cluster */
const quotaShare = (cluster) => Math.max(0, ...cluster.members.map((it) => share(it.summary?.store)));

/** @param {Cluster} cluster */
export function problems(cluster) {
  const lag = Math.max(0, ...cluster.members.map((it) => it.summary?.archive_lag ?? 0));
  const full = quotaShare(cluster);
  return [
    !cluster.leader && "This member has no leader. Writes fail until a majority of the voters is connected.",
    ...cluster.alarms.slice(0, 10).map((it) => `Alarm ${it.kind} of ${nameOf(cluster, it.member)}. ${ALARMS[it.kind]}`),
    full >= NEARLY_FULL && `The store uses ${percent(full)} of its quota. Puts that do not fit are refused.`,
    lag >= ARCHIVE_LAG_MAX &&
      `The archive lacks the changes of the last ${format.duration(lag)}. The leader's log has the reason.`,
    ...cluster.members.flatMap(({ name, summary }) => (summary ? ofMember(name, summary, cluster) : [])),
  ].filter(Boolean);
}

/** @param {string} name @param {Summary} summary @param {Cluster} cluster */
function ofMember(name, { fence, withdrawal, damaged, differs, disk, is_disk_full, certificate_end: end }, cluster) {
  // A large disk may be nearly full of other files, and still have room for the store.
  const isTight = disk && share(disk) >= NEARLY_FULL && disk[1] - disk[0] < Math.max(cluster.bytes, 2 ** 30);
  return [
    fence &&
      `${name} is fenced, and neither votes nor serves clients. It reports “${fence}”. Its log has the steps that help.`,
    withdrawal && `${name} sends its clients to other members. It reports “${withdrawal}”.`,
    damaged && `Files of ${name} are damaged, and not repaired yet.`,
    differs && cluster.takeover && `The data of ${name} differ from etcd's. See “ctl takeover status”.`,
    (is_disk_full || isTight) &&
      `The disk of ${name} is ${is_disk_full ? "" : `${percent(share(disk))} `}full. Enlarge it, or free space.`,
    end &&
      end - Date.now() < CERTIFICATE_MS &&
      `A certificate of ${name} ${end < Date.now() ? "expired" : "expires"} at ${format.time(end)}. Replace its files.`,
  ];
}

/** A card that appears while the store is nearly full. @param {AbortSignal} signal */
export function whyFull(signal) {
  const body = element("div", "padded stack", loading());
  const root = card("Why the store is full", element("a", { href: "#keys", class: "folder" }, "Treemap"), body);
  let last = { time: 0, compacted: 0 };
  /** @param {Cluster} cluster */
  function refresh(cluster) {
    // A large put is refused long before the store reaches its quota.
    root.hidden = quotaShare(cluster) < (cluster.alarms.some((it) => it.kind === "NOSPACE") ? 0.5 : NEARLY_FULL);
    if (root.hidden || (Date.now() - last.time < EXPLANATION_AGE_MS && last.compacted === cluster.compacted)) return;
    last = { time: Date.now(), compacted: cluster.compacted };
    ask("treemap", {}, signal).then(
      (all) => update(body, explanation(cluster, all)),
      (error) => update(body, failure(error)),
    );
  }
  return { root, refresh };
}

/** The large parts of the store, beginning with the largest. @param {Cluster} cluster @param {Entry} all */
function explanation(cluster, all) {
  if (all.old_bytes === undefined) return failure("This member runs an older release, which cannot tell.");
  /** @param {Entry} entry */
  const old = (entry) => entry.old_bytes ?? 0;
  /** @param {Entry} entry */
  const live = (entry) => stored(entry) - old(entry);
  /** @param {string} text */
  const code = (text) => element("code", "key", text);
  // A sample can miss a few large versions, but the store knows their sum.
  const history = cluster.old_bytes ?? 0;
  /** @type {[number, string, Child[]][]} */
  const parts = [
    [
      history,
      "old versions",
      [
        ...(old(all) * 2 > history ? largest(all, old) : []),
        code(`holdfast ctl compaction ${cluster.revision}`),
        " removes all old versions. Nobody can read or watch an earlier revision afterwards. ",
        code("--auto-compaction-retention=1h"),
        " lets the members compact regularly.",
      ],
    ],
    [
      live(all),
      "current keys and values",
      [
        ...largest(all, live),
        "Delete keys and then compact, or raise ",
        code("--quota-backend-bytes"),
        " if the disks have room.",
      ],
    ],
    [cluster.bytes - live(all) - history, "leases", [code("holdfast ctl lease list"), " lists them."]],
  ];
  return parts
    .filter(([bytes]) => bytes * 10 >= cluster.bytes)
    .sort(([a], [b]) => b - a)
    .map(([bytes, what, advice]) =>
      element(
        "p",
        "",
        element("b", "", `${format.bytes(bytes)} of ${format.bytes(cluster.bytes)} are ${what}. `),
        advice,
      ),
    );
}

/** Names the narrowest entry that has most of a size. @param {Entry} all @param {(entry: Entry) => number} size */
function largest(all, size) {
  /** @param {Entry | undefined} entry */
  const first = (entry) => [...(entry?.children ?? [])].sort((a, b) => size(b) - size(a))[0];
  const most = [first(first(all)), first(all), all].find((it) => it?.name && size(it) * 2 > size(all)) ?? first(all);
  return most
    ? [entryLink(most), ` has ${most.is_estimated ? "about " : ""}${format.bytes(size(most))} of them. `]
    : [];
}
