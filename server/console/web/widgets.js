// The parts that all pages share: cards, states, paged tables and links to keys.

import { address, button, element, update } from "./dom.js";
import * as format from "./format.js";

const PAGE_ROWS = 10;
const LATE_MS = 4000;

/** @param {string} title @param {Child | Child[]} tools @param {...Child} content */
export function card(title, tools, ...content) {
  const head = element("header", "", element("h2", "", title), element("div", "tools", tools));
  return element("section", { class: "card", "aria-label": title }, head, content);
}

/** @param {string} text @param {"" | "good" | "warn" | "bad"} tone */
export const badge = (text, tone = "") => element("span", `badge ${tone}`, text);

/** @param {Child} text */
export const detail = (text) => element("div", "detail", text);

/** @param {string} text */
export const empty = (text) => element("p", "state", text);

export const loading = () => element("p", { class: "state loading", role: "status" }, "Loading…");

/** @param {string} text */
export const warning = (text) => element("p", "notice warn", text);

/** @param {unknown} error */
export function failure(error) {
  return element("p", { class: "notice bad", role: "alert" }, error instanceof Error ? error.message : String(error));
}

/** What to do if no member can answer. @param {unknown} error */
export function remedy(error) {
  const advice =
    "Read the logs of the members, and start those that are down. “ctl endpoint health” asks each of them.";
  return error instanceof Error && error.cause === 503 && warning(advice);
}

/** @param {number} share @param {string} tone */
export function bar(share, tone = "") {
  return element("div", `bar ${tone}`, element("i", { style: `width: ${Math.min(100, share * 100)}%;` }));
}

/** @param {string} key @param {string} label @param {Record<string, string>} query */
export function keyLink(key, label = key, query = {}) {
  return element("a", { class: "key", href: address("key", { key, ...query }) }, format.shortened(label));
}

/** @param {string} prefix @param {string} label */
export function prefixLink(prefix, label = prefix) {
  return element("a", { class: "key folder", href: address("keys", { prefix }) }, format.shortened(label));
}

/** @param {string} id */
export const leaseLink = (id) => element("a", { class: "key folder", href: address("lease", { id }) }, id);

/** @param {Entry} entry @param {string} label */
export const entryLink = (entry, label = entry.name) => (entry.is_folder ? prefixLink : keyLink)(entry.name, label);

/** A heading with a link for each folder of a key. @param {string} key */
export function breadcrumbs(key) {
  const folders = [...key.slice(0, -1).matchAll(/\/?[^/]*\//gy)].slice(0, 12);
  const links = folders.map((folder) => prefixLink(key.slice(0, folder.index + folder[0].length), folder[0]));
  const rest = element("span", "key", format.shortened(key.slice(folders.join("").length)));
  return element("h1", "crumbs", element("a", { href: "#keys" }, "All keys"), links, rest);
}

/**
 * Content that the member delivers. It is hidden until the first answer, and dimmed after a failure.
 * @param {...Child} children
 */
export function delivered(...children) {
  const state = element("div", "", loading());
  const content = element("div", { class: "stack", hidden: "hidden" }, children);
  let answered = 0;
  const age = () => answered > 0 && detail(`The data below are from ${format.time(answered)}.`);
  /** @param {() => Promise<unknown>} work */
  async function attempt(work) {
    const late = setTimeout(() => {
      update(state, failure("The member does not answer."), age());
      content.classList.add("stale");
    }, LATE_MS);
    try {
      await work();
      answered = Date.now();
      update(state);
      content.hidden = false;
    } catch (error) {
      update(state, failure(error), remedy(error), age());
    }
    clearTimeout(late);
    content.classList.toggle("stale", state.hasChildNodes());
  }
  return { root: element("div", "stack", state, content), attempt };
}

/**
 * Shows one page of a list at a time.
 * @template Row
 * @param {(from: Cursor) => Page<Row> | Promise<Page<Row>>} load The first page has the cursor "".
 * @param {(rows: Row[]) => Child} render
 * @param {string} name With a name, the browser's Back returns to the same page of the list.
 */
export function paged(load, render, name = "") {
  /** @type {Cursor[]} */
  let trail = history.state?.[name] ?? [""];
  /** @type {Cursor | null} */
  let next = null;
  let asked = 0;
  const body = element("div", "scroll", loading());
  const [number, origin] = [element("span"), element("span", "origin")];
  const back = button("Previous", () => trail.length > 1 && show(trail.slice(0, -1)));
  const forth = button("Next", () => next !== null && show([...trail, next]));
  const retry = button("Try again", () => show());
  const pager = element("span", "tools", retry, number, back, forth);
  const footer = element("footer", { hidden: "hidden" }, origin, pager);

  async function show(cursors = trail) {
    const own = ++asked;
    if (cursors !== trail) {
      [trail, next] = [cursors, null];
      if (name && body.isConnected) history.replaceState({ ...history.state, [name]: trail }, "");
    }
    const page = await Promise.resolve(load(trail.at(-1) ?? "")).catch(failure);
    if (own !== asked) return;
    const hasFailed = page instanceof Node;
    if (!hasFailed && !page.rows.length && page.next === null && trail.length > 1) return show(trail.slice(0, -1));
    next = hasFailed ? null : page.next;
    update(body, hasFailed ? page : render(page.rows));
    update(number, `Page ${trail.length}`);
    // A disabled button would lose the focus.
    [back.ariaDisabled, forth.ariaDisabled] = [String(trail.length === 1), String(next === null)];
    update(origin, !hasFailed && page.origin && format.origin(page.origin));
    [retry.hidden, pager.hidden] = [!hasFailed, !hasFailed && trail.length === 1 && next === null];
    footer.hidden = pager.hidden && !origin.hasChildNodes();
  }
  return { root: element("div", "", body, footer), refresh: () => show() };
}

/**
 * Pages over rows that the browser has.
 * @template Row
 * @param {(rows: Row[]) => Child} render
 */
export function list(render, size = PAGE_ROWS, name = "") {
  /** @type {Row[]} */
  let all = [];
  const { root, refresh } = paged(
    (from) => {
      const end = Number(from) + size;
      return { rows: all.slice(Number(from), end), next: end < all.length ? end : null };
    },
    render,
    name,
  );
  /** @param {Row[]} rows */
  function set(rows) {
    all = rows;
    refresh();
  }
  return { root, set };
}

/**
 * @template Row
 * @param {Column<Row>[]} columns @param {string} ifEmpty
 * @returns {(rows: Row[]) => Child}
 */
export function table(columns, ifEmpty) {
  return (rows) => {
    if (!rows.length) return empty(ifEmpty);
    const titles = columns.map(([title, , kind = ""]) => element("th", { class: kind, scope: "col" }, title));
    const lines = rows.map((row) =>
      element(
        "tr",
        "",
        columns.map(([title, cell, kind = ""]) => element("td", { class: kind, "data-title": title }, cell(row))),
      ),
    );
    return element(
      "table",
      columns.length > 3 ? "wide" : "",
      element("thead", "", element("tr", "", titles)),
      element("tbody", "", lines),
    );
  };
}
