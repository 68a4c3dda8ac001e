// The live watch of a prefix. It says so whenever it has left out changes.

import { repeat, watch } from "../api.js";
import { button, element, update } from "../dom.js";
import * as format from "../format.js";
import { badge, card, detail, failure, keyLink, list, prefixLink, table } from "../widgets.js";

const CHANGES_MAX = 500;

/** @param {string} prefix @param {AbortSignal} signal */
export function liveWatch(prefix, signal) {
  /** @type {Column<Change>[]} */
  const columns = [
    ["Revision", (it) => format.count(it.revision), "number"],
    ["Change", (it) => (it.version ? badge("put", "good") : badge("delete", "bad"))],
    [
      "Key",
      (it) =>
        it.is_cut
          ? prefixLink(it.key)
          : keyLink(it.key, format.relative(it.key, prefix), { revision: String(it.revision - (it.version ? 0 : 1)) }),
    ],
    ["Size", (it) => it.version > 0 && format.bytes(it.bytes), "number"],
  ];
  const changes = list(table(columns, "Changes appear here while the watch runs."));
  const [state, gap] = [element("span", { role: "status" }), element("div", "padded")];
  /** @type {Change[]} */
  let rows = [];
  /** @type {AbortController | null} */
  let running = null;

  /** @param {AbortSignal} stopped */
  async function listen(stopped) {
    for await (const line of watch(prefix, stopped)) {
      if ("error" in line) throw new Error(line.error.message);
      update(state, badge("live", "good"));
      rows = [...line.events.reverse(), ...rows].slice(0, CHANGES_MAX);
      changes.set(rows);
      if (line.is_overrun)
        return update(gap, detail("Changes were left out, because there are too many. Choose a longer prefix."));
    }
    throw new Error("the member has closed it");
  }

  const toggle = button("Start", () => {
    running?.abort();
    running = running ? null : new AbortController();
    update(toggle, running ? "Stop" : "Start");
    update(state);
    if (!running) return;
    const stopped = AbortSignal.any([signal, running.signal]);
    rows = [];
    update(gap);
    repeat(stopped, () =>
      listen(stopped).catch((error) => {
        if (stopped.aborted) return;
        if ([400, 403].includes(error.cause) || /learner/.test(error.message)) {
          toggle.click();
          return update(gap, failure(error));
        }
        update(state, badge("reconnecting", "warn"));
        update(
          gap,
          failure(`Changes may be missing, because the watch broke at ${format.time(Date.now())}: ${error.message}`),
        );
      }),
    );
  });
  changes.set(rows);
  return card("Live watch", [state, toggle], gap, changes.root);
}
