// Shows what fills a prefix. The area of a tile is the size of its keys with all their versions.

import { read } from "../api.js";
import { address, element, update } from "../dom.js";
import * as format from "../format.js";
import { card, empty, failure, loading } from "../widgets.js";

const HUES = [185, 285, 75, 240, 20, 145, 330];
const LABEL_HEIGHT = 26;

/** @typedef {import("d3-hierarchy").HierarchyRectangularNode<Entry>} Tile */

/** The bytes that count for the quota. An older member knows only the newest values. @param {Entry} entry */
export const stored = (entry) => entry.stored_bytes ?? entry.bytes;

/** @param {Entry} entry */
export const size = (entry) => `${entry.is_estimated ? "≈ " : ""}${format.bytes(stored(entry))}`;

/** @param {Entry} entry */
function described(entry) {
  const old = entry.old_bytes === undefined ? "without" : `with ${format.bytes(entry.old_bytes)} of`;
  return `${format.counted(entry.keys, "key")}, ${size(entry)} ${old} old versions`;
}

/** @param {string} prefix @param {AbortSignal} signal */
export function treemap(prefix, signal) {
  const [area, total] = [element("div", "treemap", loading()), element("span")];
  /** @param {{ answer: Entry, origin: Reading }} _ */
  function show({ answer: root, origin }) {
    update(total, stored(root) > 0 && `${described(root)} · `, format.origin(origin));
    if (!stored(root)) return update(area, empty("There is nothing to draw."));
    const sizes = new ResizeObserver(() => update(area, tiles(root, area)));
    sizes.observe(area);
    signal.addEventListener("abort", () => sizes.disconnect());
  }
  read("treemap", { prefix }, signal).then(show, (error) => update(area, failure(error)));
  return card("What fills it", total, area);
}

/** The children of an entry, and one without a name for all that the member has left out. @param {Entry} entry */
function parts({ children, ...entry }) {
  if (!children) return null;
  /** @param {(entry: Entry) => number} of */
  const left = (of) => Math.max(0, of(entry) - children.reduce((sum, child) => sum + of(child), 0));
  /** @type {Entry} */
  const rest = { ...entry, name: "", keys: left((it) => it.keys), stored_bytes: left(stored) };
  rest.old_bytes &&= left((it) => it.old_bytes ?? 0);
  return stored(rest) > 0 ? [...children, rest] : children;
}

/** @param {Entry} root @param {HTMLElement} area */
function tiles(root, area) {
  const tree = d3.hierarchy(root, parts).sum((it) => (it.children ? 0 : stored(it)));
  /** @type {import("d3-hierarchy").TreemapLayout<Entry>} */
  const layout = d3.treemap();
  layout.size([area.clientWidth, area.clientHeight]).round(true);
  layout
    .paddingInner((it) => (it.depth ? 2 : 4))
    .paddingOuter((it) => (it.depth ? 4 : 0))
    .paddingTop((it) => (it.depth ? LABEL_HEIGHT : 0));
  return (layout(tree).children ?? []).flatMap((top, at) =>
    top.descendants().map((it) => tile(it, HUES[at % HUES.length] ?? 0)),
  );
}

/** @param {Tile} node @param {number} hue */
function tile({ data, parent, depth, x0, x1, y0, y1 }, hue) {
  const [width, height] = [x1 - x0, y1 - y0];
  if (width < 4 || height < 4) return null;
  const others = data.keys ? format.counted(data.keys, "other key") : "other deleted keys";
  const name = data.name ? format.relative(data.name, parent?.data.name ?? "") : others;
  const target = data.name || depth === 1 ? data : (parent?.data ?? data);
  const attributes = {
    class: `tile level${depth}`,
    href:
      target.name &&
      (target.is_folder ? address("keys", { prefix: target.name }) : address("key", { key: target.name })),
    title: `${format.shortened(data.name || name)}\n${described(data)}`,
    tabindex: depth > 1 ? "-1" : "",
    style: `left: ${x0}px; top: ${y0}px; width: ${width}px; height: ${height}px; --hue: ${hue};`,
  };
  return element(
    "a",
    attributes,
    width > 48 && height > 22 && element("div", "", format.shortened(name), element("span", "", size(data))),
  );
}
