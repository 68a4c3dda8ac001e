// The page of the cluster: health, members, charts, elections, repairs, the archive, and a take-over.

import { ask, repeat } from "../api.js";
import { element, update } from "../dom.js";
import * as format from "../format.js";
import { badge, bar, card, delivered, detail, empty, failure, list, loading, table, warning } from "../widgets.js";
import { charts } from "./charts.js";
import { absences, NEARLY_FULL, nameOf, problems, whyFull } from "./health.js";

/** @type {Record<string, string>} */
const REASONS = {
  start: "The winner had known no leader since its start.",
  handed_over: "The leader handed over.",
  nearer_to_majority: "The leader handed over to a member that is nearer to a majority.",
  leader_disconnected: "The leader was disconnected.",
  leader_silent: "The leader was connected, but silent.",
  majority_lost: "The leader had lost its majority.",
};

/** @type {Column<Member & { role: string, is_own: boolean }>[]} */
const MEMBERS = [
  [
    "Member",
    (it) => [
      element("b", { title: it.client_urls.join("\n") }, it.name || "no name yet"),
      it.is_own && " (this one)",
      detail(it.id),
    ],
  ],
  ["Role", (it) => [badge(it.role, it.role === "leader" ? "good" : ""), " ", it.problem && badge(it.problem, "bad")]],
  [
    "Version",
    (it) =>
      it.etcd !== null
        ? `etcd ${it.etcd}`
        : it.summary
          ? [
              `Holdfast ${it.summary.version}`,
              it.summary.fence === undefined && detail("reports no fence or certificate"),
            ]
          : it.problem
            ? "–"
            : "older Holdfast",
    "nowrap",
  ],
  ["Lag", (it) => (it.lag === null ? "–" : format.counted(it.lag, "entry", "entries")), "number"],
  ["Store and quota", (it) => usage(it.summary, "store"), "usage"],
  ["Disk", (it) => usage(it.summary, "disk"), "usage"],
  ["Memory and budget", (it) => usage(it.summary, "memory"), "usage"],
];

/** @type {Column<Election>[]} */
const ELECTIONS = [
  ["Time", (it) => format.time(it.time), "nowrap"],
  ["Term", (it) => format.count(it.term), "number"],
  ["Leader", (it) => it.leader],
  [
    "Reason",
    (it) =>
      REASONS[it.reason ?? (it.was_former_gone ? "leader_disconnected" : "")] ?? detail("No running member knows it."),
  ],
];

/** @type {Column<Repair>[]} */
const REPAIRS = [
  ["Time", (it) => format.time(it.time), "nowrap"],
  ["State", (it) => badge(it.kind, it.kind === "repaired" ? "good" : "warn")],
  ["What", (it) => it.text, "wrap"],
];

/** @type {Column<Stretch>[]} */
const STRETCHES = [
  ["Restorable from", (it) => new Date(it.times[0]).toISOString(), "nowrap"],
  ["Until", (it) => new Date(it.times[1]).toISOString(), "nowrap"],
  ["Revisions", (it) => it.revisions.map(format.count).join(" to "), "number"],
  ["Timeline", (it) => String(it.timeline), "number"],
];

/** @param {URLSearchParams} _ @param {AbortSignal} signal */
export function clusterPage(_, signal) {
  const [head, identity, repaired] = [element("div", "stack"), element("span"), element("span")];
  const members = list(table(MEMBERS, "This member does not know its cluster yet."));
  const elections = list(table(ELECTIONS, "No leader was elected since the members started."), 5);
  const repairs = list(table(REPAIRS, "This member has found no damage since its start."), 5);
  const [plots, full] = [charts(signal), whyFull(signal)];
  const events = element(
    "div",
    "pair",
    card("Elections", null, elections.root),
    card("Repairs", repaired, repairs.root),
  );
  const { root, attempt } = delivered(
    head,
    full.root,
    card("Members", identity, members.root),
    plots.root,
    events,
    archive(signal),
  );

  async function refresh() {
    const [cluster] = await Promise.all([ask("cluster", {}, signal), plots.refresh()]);
    const others = cluster.members.flatMap(({ name, summary }) =>
      summary?.repaired ? `${summary.repaired} on ${name}` : [],
    );
    update(head, problems(cluster).map(failure), absences(cluster).map(warning), figures(cluster), takeover(cluster));
    full.refresh(cluster);
    update(identity, `cluster ${cluster.id}`, cluster.version && ` · API ${cluster.version}`);
    update(repaired, others.join(", "));
    members.set(cluster.members.map((it) => ({ ...it, is_own: it.id === cluster.own, role: role(cluster, it) })));
    elections.set(mergedElections(cluster));
    repairs.set(
      cluster.repairs.map((it) => ({
        ...it,
        text: it.text.replace(/\bn([\da-f]{8,16})\b/g, (_, id) => nameOf(cluster, id)),
      })),
    );
  }
  repeat(signal, () => attempt(refresh));
  return [element("h1", "unseen", "Cluster"), root];
}

/** @param {Cluster} cluster @param {Member} member */
function role(cluster, member) {
  if (member.summary?.fence) return "fenced";
  if (member.is_learner) return "learner";
  return member.id === cluster.leader ? "leader" : member.problem || !cluster.leader ? "voter" : "follower";
}

/** @param {Cluster} cluster */
function figures(cluster) {
  const voters = cluster.members.filter((it) => !it.is_learner);
  const up = voters.filter((it) => !it.problem).length;
  const [health, tone] = problems(cluster).length
    ? ["Needs attention", "bad"]
    : cluster.members.some((it) => it.problem)
      ? ["Degraded", "warn"]
      : ["Healthy", "good"];
  /** @type {[string, Child, string][]} */
  const all = [
    [
      "Health",
      element("span", `health ${tone}`, health),
      `${up} of ${format.counted(voters.length, "voter")} reachable`,
    ],
    ["Leader", cluster.leader ? nameOf(cluster, cluster.leader) : "none", `term ${format.count(cluster.term)}`],
    ["Keys", format.count(cluster.keys), `${format.bytes(cluster.bytes)} with their history`],
    [
      "Revision",
      format.count(cluster.revision),
      cluster.compacted > 0 ? `compacted at ${format.count(cluster.compacted)}` : "never compacted",
    ],
  ];
  return element(
    "div",
    "figures",
    all.map(([title, value, note]) =>
      element("div", "card", detail(title), element("strong", "", value), detail(note)),
    ),
  );
}

/** @param {Summary | null} summary @param {"store" | "disk" | "memory"} kind */
function usage(summary, kind) {
  if (!summary?.[kind]) return "–";
  const [used, limit] = summary[kind];
  if (!limit) return kind === "disk" ? "–" : [format.bytes(used), detail("no limit")];
  // The cache fills the memory on purpose.
  const [high, full] = kind === "memory" ? [1.05, 1.5] : [NEARLY_FULL, 0.95];
  const tone = used > limit * full ? "bad" : used > limit * high ? "warn" : "";
  const amount = kind === "disk" ? `${format.bytes(limit - used)} free` : format.bytes(used);
  return [amount, element("span", "detail", ` of ${format.bytes(limit)}`), bar(used / limit, tone)];
}

/** One row for each term, from the member that knows most about it. @param {Cluster} cluster */
function mergedElections(cluster) {
  const all = cluster.members.flatMap((it) => it.summary?.elections ?? []);
  all.sort((a, b) => b.term - a.term || Number(!a.reason) - Number(!b.reason) || a.time - b.time);
  return all
    .filter((it, at) => it.term !== all[at - 1]?.term)
    .map((it) => ({ ...it, leader: nameOf(cluster, it.leader) }));
}

/** @param {Cluster} cluster */
function takeover({ takeover, members }) {
  if (!takeover) return null;
  const voters = members.filter((it) => !it.is_learner);
  const moved = voters.filter((it) => it.etcd === null && !it.problem).length;
  const compared = members.flatMap(({ name, summary }) => {
    if (!summary || summary.differs) return [];
    const revision = summary.equal_revision;
    return revision
      ? `${name} was equal to etcd at revision ${format.count(revision)}.`
      : `${name} has not compared its data with etcd's since its start.`;
  });
  const progress = element("b", "", `${moved} of ${format.counted(voters.length, "voter")} run Holdfast`);
  const notes = [...compared, takeover.difference, takeover.obstacle].map(detail);
  return card(
    "Take-over from etcd",
    "“ctl takeover status” names the next step",
    element("div", "padded", progress, bar(moved / (voters.length || 1)), notes),
  );
}

/** @param {AbortSignal} signal */
function archive(signal) {
  const [state, note] = [element("div", "", loading()), element("span")];
  const stretches = list(table(STRETCHES, "The archive has no snapshot yet, so nothing can be restored."), 5);
  stretches.root.hidden = true;
  repeat(signal, async () => {
    const answer = await ask("archive", {}, signal).catch((error) => ({ listing: { error: String(error.message) } }));
    const listing = answer?.listing;
    stretches.root.hidden = note.hidden = !listing || "error" in listing;
    if (!answer) return update(state, empty("This member keeps no archive. --archive-url turns it on."));
    if (!listing || "error" in listing) return update(state, listing ? failure(listing.error) : loading());
    update(state);
    update(
      note,
      `${format.bytes(listing.bytes)}, listed at ${format.time(listing.time)}, not read: “util snapshot verify” does that`,
    );
    stretches.set(listing.rows);
  });
  return card("Archive", note, state, stretches.root);
}
