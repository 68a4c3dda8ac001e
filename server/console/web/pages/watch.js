// The live watch of a prefix. It resumes where it broke, and has a row wherever changes are left out.

import { repeat, token, watch } from "../api.js";
import { button, element, update } from "../dom.js";
import * as format from "../format.js";
import { badge, card, detail, failure, keyLink, list, prefixLink, table } from "../widgets.js";

const ROWS_MAX = 500;
const COMPACTED = "Changes up to here are missing after a compaction or a restore.";

/** @typedef {Change | Bulk | { revision: number, gap: string }} Row */
/** @typedef {{ rows: Row[], complete: number | null, isUnchecked?: boolean, isRunning: boolean, ended: string }} Log `rows` has all changes up to `complete`. */

/** The watches of this tab, by login and prefix. A watch goes on when the user returns to its page. @type {Map<string, Log>} */
const logs = new Map();

/** @param {string} prefix @param {AbortSignal} signal */
export function liveWatch(prefix, signal) {
  const name = JSON.stringify([token(), prefix]);
  /** @type {Log} */
  const log = logs.get(name) ?? { rows: [], complete: null, isRunning: false, ended: "" };
  const changes = list(table(columns(prefix), "Changes appear here while the watch runs."), undefined, "changes");
  const [state, trouble] = [element("span", { class: "tools", role: "status" }, log.ended), element("div", "padded")];
  let running = new AbortController();

  /** @param {AbortSignal} stopped */
  async function listen(stopped) {
    let isFirst = true;
    for await (const line of watch(prefix, log.complete === null ? 0 : log.complete + 1, stopped)) {
      add(log, line, isFirst);
      isFirst = false;
      changes.set(log.rows);
      const isChecked = !log.isUnchecked;
      update(state, isChecked ? badge("live", "good") : badge("unchecked", "warn"), `from ${line.member}`);
      update(trouble, !isChecked && detail("This member runs an older release, so changes may be missing."));
      if (line.is_overrun || line.is_compacted) return update(state, badge("pausing", "warn"));
    }
    throw new Error("The member has closed it.");
  }

  function run() {
    running = new AbortController();
    const stopped = AbortSignal.any([signal, running.signal]);
    update(toggle, "Stop");
    update(state, badge("connecting", "warn"));
    repeat(stopped, () =>
      listen(stopped).catch((error) => {
        if (stopped.aborted) return;
        if ([400, 403].includes(error.cause) || /learner/.test(error.message)) {
          stop();
          return update(trouble, failure(error));
        }
        update(state, badge("reconnecting", "warn"));
        const since = log.complete === null ? "" : ` It will go on after revision ${format.count(log.complete)}.`;
        update(trouble, failure(`The watch is interrupted. ${error.message}${since}`));
      }),
    );
  }

  function stop() {
    running.abort();
    [log.isRunning, log.ended] = [false, `stopped at ${format.time(Date.now())}`];
    update(toggle, "Start");
    update(state, log.ended);
    update(trouble);
  }

  const toggle = button("Start", () => {
    if (log.isRunning) return stop();
    logs.set(name, Object.assign(log, { rows: [], complete: null, isUnchecked: false, isRunning: true }));
    changes.set(log.rows);
    run();
  });
  if (log.isRunning) run();
  changes.set(log.rows);
  return card("Live watch", [state, toggle], trouble, changes.root);
}

/** @param {Log} log @param {WatchLine} line @param {boolean} isFirst Whether a connection begins with this line. */
function add(log, { events, summaries = [], revision, is_overrun, is_compacted }, isFirst) {
  /** @type {Row[]} */
  const rows = [...events.reverse(), ...summaries];
  const { complete } = log;
  const reached = revision ?? rows[0]?.revision ?? log.rows[0]?.revision ?? 0;
  /** @param {string} gap */
  const mark = (gap) => rows.unshift({ revision: reached, gap });
  if (isFirst && (log.isUnchecked || (complete !== null && revision === undefined))) {
    mark("Changes may be missing here, because an older release cannot resume.");
  } else if (isFirst && complete !== null) {
    // The member sends the later changes again.
    log.rows = reached < complete ? [] : log.rows.filter((row) => row.revision <= reached);
    if (reached < complete) mark("The store has gone back to this revision, so the earlier rows are removed.");
    if (reached > complete) mark(COMPACTED);
  }
  if (is_compacted) mark(COMPACTED);
  if (is_overrun) mark("Too many changes up to here are left out. Choose a longer prefix.");
  [log.complete, log.isUnchecked] = [revision ?? null, revision === undefined];
  log.rows = [...rows, ...log.rows].sort((a, b) => b.revision - a.revision).slice(0, ROWS_MAX);
}

/** @param {string} prefix @returns {Column<Row>[]} */
function columns(prefix) {
  /** @param {Row} row */
  function kind(row) {
    if ("key" in row) return row.version ? badge("put", "good") : badge("delete", "bad");
    return badge("gap" in row ? "gap" : "many", "warn");
  }
  /** @param {Row} row */
  function subject(row) {
    if ("gap" in row) return row.gap;
    if ("puts" in row) {
      const parts = [row.puts && format.counted(row.puts, "put"), row.deletes && format.counted(row.deletes, "delete")];
      return parts.filter(Boolean).join(" and ");
    }
    if (row.is_cut) return prefixLink(row.key);
    return keyLink(row.key, format.relative(row.key, prefix), {
      revision: String(row.revision - (row.version ? 0 : 1)),
    });
  }
  return [
    ["Revision", (row) => format.count(row.revision), "number"],
    ["Change", kind],
    ["Key", subject],
    ["Size", (row) => "key" in row && row.version > 0 && format.bytes(row.bytes), "number"],
  ];
}
