// What needs attention in a cluster, and what helps.

import { read } from "../api.js";
import { element, update } from "../dom.js";
import * as format from "../format.js";
import { card, detail, entryLink, failure, loading } from "../widgets.js";
import { stored } from "./treemap.js";

/** Seconds. A change normally reaches the archive within two. */
const ARCHIVE_LAG_MAX = 20;
/** The alert rules use the same time. */
const CERTIFICATE_MS = 7 * 24 * 3600 * 1000;
/** The sizes need a scan of all keys. It is repeated after this time, or when this share of the bytes has changed. */
const [EXPLANATION_AGE_MS, EXPLANATION_SHARE] = [60000, 0.02];
/** The share of a quota or of a disk from which it needs attention. */
export const NEARLY_FULL = 0.85;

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
    !cluster.leader &&
      "This member has no leader. Writes fail until a majority of the voters is connected. If that majority is lost for good, follow “The majority is lost” in docs/TROUBLESHOOTING.md.",
    ...cluster.alarms
      .slice(0, 10)
      .map((it) => `Alarm ${it.kind} of ${nameOf(cluster, it.member)}. ${remedy(it.kind, cluster)}`),
    full >= NEARLY_FULL && `The store uses ${percent(full)} of its quota. Puts that do not fit are refused.`,
    lag >= ARCHIVE_LAG_MAX &&
      `The archive lacks the changes of the last ${format.duration(lag)}. The leader's log has the reason.`,
    ...cluster.members.flatMap(({ name, summary }) => (summary ? ofMember(name, summary, cluster) : [])),
  ].filter(Boolean);
}

/** What to do about each member that is down. @param {Cluster} cluster */
export function absences({ members, takeover, leader }) {
  return members.flatMap(({ id, name, problem }) => {
    if (!problem) return [];
    if (!name) return `${id} was added, and has not started. Start it, or run “ctl member remove ${id}”.`;
    const lost = leader && !takeover ? ` If its data are lost, run “ctl member replace ${id}”.` : "";
    return `${name} is ${problem}. Read its log, check its machine and network, and start it again.${lost}`;
  });
}

/** @param {string} alarm @param {Cluster} cluster */
function remedy(alarm, cluster) {
  if (alarm !== "NOSPACE")
    return "Its data differ from those of the other members. Replace it with “ctl member replace”.";
  if (quotaShare(cluster) >= 7 / 8 || cluster.members.some((it) => it.summary?.is_disk_full)) {
    return "Puts are refused. Delete keys and compact, or add space.";
  }
  return "Puts are refused, although there is room. The alarm normally ends by itself now. If it stays, “ctl alarm disarm” ends it.";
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
  /** The last scan, and the cluster at its start. @type {{ time: number, cluster: Cluster, sizes?: { answer: Entry, origin: Reading } }=} */
  let last;
  let [isScanning, revision] = [false, 0];

  function show() {
    if (!last?.sizes) return;
    update(
      body,
      explanation(last.cluster, last.sizes.answer, revision),
      detail(`Sizes ${format.origin(last.sizes.origin)}`),
    );
  }
  /** @param {Cluster} cluster */
  function isOutdated({ bytes, old_bytes = 0 }) {
    if (!last || Date.now() - last.time > EXPLANATION_AGE_MS) return true;
    const changed = Math.abs(bytes - last.cluster.bytes) + Math.abs(old_bytes - (last.cluster.old_bytes ?? 0));
    return changed > bytes * EXPLANATION_SHARE;
  }
  /** @param {Cluster} cluster */
  async function refresh(cluster) {
    // A large put is refused long before the store reaches its quota.
    root.hidden = quotaShare(cluster) < (cluster.alarms.some((it) => it.kind === "NOSPACE") ? 0.5 : NEARLY_FULL);
    revision = cluster.revision;
    show();
    if (root.hidden || isScanning || !isOutdated(cluster)) return;
    isScanning = true;
    const sizes = await read("treemap", {}, signal).catch((error) => void update(body, failure(error)));
    [last, isScanning] = [{ time: Date.now(), cluster, ...(sizes && { sizes }) }, false];
    show();
  }
  return { root, refresh };
}

/**
 * The large parts of the store, beginning with the largest.
 * @param {Cluster} cluster @param {Entry} all @param {number} revision The newest one.
 */
function explanation(cluster, all, revision) {
  if (all.old_bytes === undefined) return failure("This member runs an older release, which cannot tell.");
  /** @param {Entry} entry */
  const old = (entry) => entry.old_bytes ?? 0;
  /** @param {Entry} entry */
  const live = (entry) => stored(entry) - old(entry);
  /** @param {string} text */
  const code = (text) => element("code", "key", text);
  const compaction = () => code(`holdfast ctl compaction ${revision}`);
  // A sample can miss a few large versions, but the store knows their sum.
  const history = cluster.old_bytes ?? 0;
  /** @type {[number, string, Child[]][]} */
  const parts = [
    [
      history,
      "old versions",
      [
        ...(old(all) * 2 > history ? largest(all, old) : []),
        compaction(),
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
        "Delete keys. When this command has the revision of the delete, run it: ",
        compaction(),
        ". Or raise ",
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
