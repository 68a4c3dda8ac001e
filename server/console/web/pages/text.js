// Turns a value into lines: JSON is indented, YAML and text stay as they are, and other bytes become hex.

import { element } from "../dom.js";

/** @typedef {{ text: string, number?: number, sign?: string }} Line */

/** Longer lines are split, so that a page of lines is bounded. */
const LINE_MAX = 1000;
const DEPTH_MAX = 24;

/** @param {Value} value @returns {{ kind: string, lines: string[] }} */
export function decoded({ format, content }) {
  if (format === "bytes") return { kind: "hex", lines: hex(atob(content)) };
  const json = format === "text" && indented(content);
  const isYaml = /^(?:---\r?\n|(?:#.*\r?\n)*(?:- )?[\w./-]+:(?: .*)?\r?\n)/.test(content.slice(0, LINE_MAX));
  const kind = format === "kubernetes" ? "Kubernetes YAML" : json ? "JSON" : isYaml ? "YAML" : "text";
  const pieces = new RegExp(`.{1,${LINE_MAX}}`, "gsu");
  return { kind, lines: content ? (json || content).split("\n").flatMap((line) => line.match(pieces) ?? "") : [] };
}

/** The changed lines with three lines around them. @param {string[]} before @param {string[]} after @returns {Line[]} */
export function difference(before, after) {
  const patch = Diff.structuredPatch("", "", `${before.join("\n")}\n`, `${after.join("\n")}\n`, "", "", {
    context: 3,
    timeout: 1000,
  });
  if (!patch) return [...before.map((text) => ({ text, sign: "-" })), ...after.map((text) => ({ text, sign: "+" }))];
  return patch.hunks.flatMap((hunk, at) => {
    let number = hunk.newStart;
    const lines = hunk.lines.map((line) => ({
      text: line.slice(1),
      sign: line.charAt(0),
      number: line.startsWith("-") ? 0 : number++,
    }));
    return at ? [{ text: "…" }, ...lines] : lines;
  });
}

/** @param {Line[]} lines @param {string} kind */
export function code(lines, kind) {
  const rows = lines.map(({ text, number, sign }) => {
    const name = (/JSON|YAML/.test(kind) && /^[ -]*(?:"[^"]*"|[^\s"-]\S*):(?= |$)/.exec(text)?.[0]) || "";
    const content = element("span", "", element("span", "name", visible(name)), visible(text.slice(name.length)));
    return element(
      sign === "+" ? "ins" : sign === "-" ? "del" : "div",
      { "data-margin": `${number || ""} ${sign ?? " "}` },
      content,
    );
  });
  return element("div", `code ${kind === "hex" ? "hex" : ""}`, rows);
}

/** Marks the characters that are invisible or change the direction of writing. @param {string} text */
function visible(text) {
  const parts = text.split(/((?:(?!\t)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}])+)/u);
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
