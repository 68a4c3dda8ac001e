// The page of a prefix: its folders and keys, their treemap, and a live watch.

import { ask } from "./api.js";
import { address, button, element } from "./dom.js";
import * as format from "./format.js";
import { size, treemap } from "./treemap.js";
import { liveWatch } from "./watch.js";
import { breadcrumbs, card, keyLink, paged, prefixLink, table } from "./widgets.js";

/** @param {URLSearchParams} query @param {AbortSignal} signal */
export function keysPage(query, signal) {
  const prefix = query.get("prefix") ?? "";
  /** @type {Column<Entry>[]} */
  const columns = [
    ["Name", (it) => (it.is_folder ? prefixLink : keyLink)(it.name, format.relative(it.name, prefix))],
    ["Keys", (it) => it.is_folder && format.count(it.keys), "number"],
    ["Size", size, "number"],
  ];
  const none = prefix
    ? "No key that you may read has this prefix."
    : "There is no key that you may read. “ctl put greeting hello” writes one.";
  const entries = paged((from) => ask("folder", { prefix, from }, signal), table(columns, none));
  entries.refresh();
  const side = element("div", "stack", treemap(prefix, signal), liveWatch(prefix, signal));
  return [
    element("div", "heading", breadcrumbs(prefix), search(prefix, signal)),
    element(
      "div",
      "split",
      card("Folders and keys", [`as of ${format.time(Date.now())}`, button("Refresh", reload)], entries.root),
      side,
    ),
  ];
}

/** The key `/` moves the focus to this field. @param {string} prefix @param {AbortSignal} signal */
function search(prefix, signal) {
  const input = element("input", {
    class: "key",
    "aria-label": "Prefix",
    placeholder: "Prefix",
    value: prefix,
    spellcheck: "false",
    autocapitalize: "none",
  });
  const form = element("form", { role: "search" }, input, element("button", "", "Show"));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    if (input.value === prefix) reload();
    else location.hash = address("keys", { prefix: input.value });
  });
  /** @param {KeyboardEvent} event */
  function focus(event) {
    if (event.key !== "/" || event.target === input) return;
    event.preventDefault();
    input.focus();
    input.select();
  }
  addEventListener("keydown", focus, { signal });
  return form;
}

function reload() {
  dispatchEvent(new Event("hashchange"));
}
