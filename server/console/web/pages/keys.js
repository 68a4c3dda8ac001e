// The page of a prefix: its folders and keys, their treemap, and a live watch. Also the page of a search.

import { readPage } from "../api.js";
import { address, button, element, reload, update } from "../dom.js";
import * as format from "../format.js";
import { breadcrumbs, card, detail, entryLink, paged, table } from "../widgets.js";
import { size, treemap } from "./treemap.js";
import { liveWatch } from "./watch.js";

/** @param {URLSearchParams} query @param {AbortSignal} signal */
export function keysPage(query, signal) {
  const prefix = query.get("prefix") ?? "";
  /** @type {Column<Entry>[]} */
  const columns = [
    ["Name", (it) => entryLink(it, format.relative(it.name, prefix))],
    ["Keys", (it) => it.is_folder && format.count(it.keys), "number"],
    ["Current size", size, "number"],
  ];
  const none = prefix
    ? "No key that you may read has this prefix."
    : "There is no key that you may read. “ctl put greeting hello” writes one.";
  const entries = paged((from) => readPage("folder", { prefix, from }, signal), table(columns, none), "entries");
  entries.refresh();
  const side = element("div", "stack", treemap(prefix, signal), liveWatch(prefix, signal));
  return [
    element("div", "heading", breadcrumbs(prefix), field(prefix, signal)),
    element("div", "split", card("Folders and keys", button("Refresh", reload), entries.root), side),
  ];
}

/** @param {URLSearchParams} query @param {AbortSignal} signal */
export function searchPage(query, signal) {
  const [text, rest] = [query.get("text") ?? "", element("div", "padded")];
  /** @type {Column<Entry>[]} */
  const columns = [
    ["Key", (it) => entryLink(it)],
    ["Current size", size, "number"],
  ];
  /** @param {Cursor} from */
  async function load(from) {
    const page = await readPage("search", { text, from }, signal);
    update(rest, !page.rows.length && page.next !== null && detail("Not all keys are searched yet. “Next” goes on."));
    return page;
  }
  const found = paged(load, table(columns, "No key that you may read was found."), "found");
  found.refresh();
  return [
    element("div", "heading", breadcrumbs(""), field(text, signal)),
    card("Found keys", button("Refresh", reload), rest, found.root),
  ];
}

/**
 * The key `/` moves the focus to this field. Enter searches, unless the text is a folder.
 * @param {string} value @param {AbortSignal} signal
 */
function field(value, signal) {
  const input = element("input", {
    class: "key",
    "aria-label": "Prefix, or part of a name",
    placeholder: "Prefix, or part of a name",
    value,
    spellcheck: "false",
    autocapitalize: "none",
  });
  /** @param {boolean} isSearch */
  function go(isSearch) {
    const hash = isSearch ? address("search", { text: input.value }) : address("keys", { prefix: input.value });
    if (hash === location.hash) reload();
    else location.hash = hash;
  }
  const buttons = [button("Search", () => go(true)), button("Show prefix", () => go(false))];
  const form = element("form", { role: "search" }, input, buttons);
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    go(/[^/]$/.test(input.value));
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
