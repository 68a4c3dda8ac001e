// Turns a value into lines: JSON is indented, YAML and text stay as they are, and other bytes become hex.

import { element } from "../dom.js";

/** @typedef {{ text: string, number?: number, sign?: string, changed?: [from: number, to: number] }} Line */

/** Longer lines are split, so that a page of lines is bounded. */
const LINE_MAX = 1000;
const DEPTH_MAX = 24;

/** @param {Value} value @returns {{ kind: string, lines: string[] }} */
export function decoded({ format, content }) {
  if (format === "bytes") return { kind: "hex", lines: hex(atob(content)) };
  const json = format === "text" && indented(content);
  const isYaml = /^(?:---\r?\n|(?:#.*\r?\n)*(?:- )?[\w./-]+:(?: .*)?\r?\n)/.test(content.slice(0, LINE_MAX));
  const kind = format === "kubernetes" ? "Kubernetes YAML" : json ? "JSON" : isYaml ? "YAML" : "text";
  return { kind, lines: content ? (json || content).split("\n") : [] };
}

/** @param {string[]} lines @param {string} kind @returns {Line[]} */
export function numbered(lines, kind) {
  return lines.flatMap((text, at) => pieces({ text, number: kind === "hex" ? 0 : at + 1 }));
}

/** Splits a long line. Only the first piece has its number. @param {Line} line @returns {Line[]} */
function pieces({ text, number = 0, changed: [from, to] = [0, 0], ...rest }) {
  return [...text.matchAll(new RegExp(`^$|.{1,${LINE_MAX}}`, "gsu"))].map(({ 0: piece, index }) => ({
    ...rest,
    text: piece,
    number: index ? 0 : number,
    changed: [Math.max(0, from - index), Math.max(0, to - index)],
  }));
}

/** The changed lines with three lines around them. @param {string[]} before @param {string[]} after @returns {Line[]} */
export function difference(before, after) {
  const patch = Diff.structuredPatch("", "", `${before.join("\n")}\n`, `${after.join("\n")}\n`, "", "", {
    context: 3,
    timeout: 1000,
  });
  const whole = { newStart: 1, lines: [...before.map((text) => `-${text}`), ...after.map((text) => `+${text}`)] };
  return (patch?.hunks ?? [whole]).flatMap((hunk, at) => {
    let number = hunk.newStart;
    /** @type {Line[]} */
    const lines = hunk.lines.map((line) => ({
      text: line.slice(1),
      sign: line.charAt(0),
      number: line.startsWith("-") ? 0 : number++,
    }));
    const signs = lines.map((line) => line.sign).join("");
    for (const { index, 1: removed = "", 2: added = "" } of signs.matchAll(/(-+)(\+*)/g)) {
      for (let nth = 0; nth < Math.min(removed.length, added.length); nth++) {
        markChange(lines[index + nth], lines[index + removed.length + nth]);
      }
    }
    return [...(at ? [{ text: "…" }] : []), ...lines.flatMap(pieces)];
  });
}

/** Notes in a line and its successor what lies between their equal ends. @param {Line=} old @param {Line=} next */
function markChange(old, next) {
  if (!old || !next) return;
  const [one, other] = [[...old.text], [...next.text]];
  const shorter = Math.min(one.length, other.length);
  let [start, end] = [0, 0];
  while (start < shorter && one[start] === other[start]) start++;
  while (start + end < shorter && one.at(-1 - end) === other.at(-1 - end)) end++;
  const [head, tail] = [one.slice(0, start).join("").length, one.slice(one.length - end).join("").length];
  for (const line of [old, next]) line.changed = [head, line.text.length - tail];
}

/** @param {Line[]} lines @param {string} kind */
export function code(lines, kind) {
  const rows = lines.map(({ text, number, sign, changed: [from, to] = [0, 0] }) => {
    const found = (/JSON|YAML/.test(kind) && /^[ -]*(?:"[^"]*"|[^\s"-]\S*):(?= |$)/.exec(text)?.[0]) || "";
    const [start, change] = from < to ? [from, text.slice(from, to)] : [text.length, ""];
    const name = found.slice(0, start);
    const content = element(
      "span",
      "",
      element("span", "name", visible(name)),
      visible(text.slice(name.length, start)),
      change && element("b", "", visible(change)),
      visible(text.slice(start + change.length)),
    );
    return element(
      sign === "+" ? "ins" : sign === "-" ? "del" : "div",
      { "data-margin": `${number || ""} ${sign ?? " "}` },
      content,
    );
  });
  return element("div", `code ${kind === "hex" ? "hex" : ""}`, rows);
}

/**
 * Marks the characters that are invisible or change the direction of writing. A joiner after a character beyond
 * ASCII is part of an emoji or a word.
 * @param {string} text
 */
function visible(text) {
  const parts = text.split(/((?:(?!\t|(?<=[^\p{ASCII}\p{C}])[\u200c\u200d])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}])+)/u);
  return parts.map((part, at) =>
    at % 2 ? element("mark", "", [...part].map((it) => `\\u{${it.codePointAt(0)?.toString(16)}}`).join("")) : part,
  );
}

/**
 * Indents an object or a list of JSON. `JSON.stringify` would round large numbers and drop repeated names.
 * @param {string} text
 */
function indented(text) {
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, DEPTH_MAX))}`;
  try {
    if (typeof JSON.parse(text) !== "object") return null;
    return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
      const [opens, closes] = [token === "{" || token === "[", token === "}" || token === "]"];
      depth += Number(opens) - Number(closes);
      if (opens || token === ",") return token + newLine();
      return closes ? newLine() + token : token === ":" ? ": " : token.trim();
    });
  } catch {
    return null;
  }
}

/** @param {string} bytes One character for each byte. */
function hex(bytes) {
  return (bytes.match(/.{1,16}/gs) ?? []).map((row, at) => {
    const digits = [...row].map((byte) => byte.charCodeAt(0).toString(16).padStart(2, "0"));
    return `${(at * 16).toString(16).padStart(6, "0")}  ${digits.join(" ").padEnd(47)}  ${row.replace(/[^ -~]/g, ".")}`;
  });
}
