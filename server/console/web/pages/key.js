// The page of a key: its value, its versions, and the difference between two of them.

import { ask, read, readPage, repeat } from "../api.js";
import { address, button, element, reload, update } from "../dom.js";
import * as format from "../format.js";
import {
  badge,
  breadcrumbs,
  card,
  detail,
  empty,
  failure,
  leaseLink,
  list,
  loading,
  paged,
  table,
} from "../widgets.js";
import { code, decoded, difference, numbered } from "./text.js";

const PAGE_LINES = 400;

/** @param {URLSearchParams} query @param {AbortSignal} signal */
export function keyPage(query, signal) {
  const key = query.get("key") ?? "";
  const newest = Number(query.get("revision")) || 0;
  /** The revisions at which the shown version and the one to compare it with are read. 0 is the newest, or none. */
  const chosen = { shown: newest, other: 0 };
  const [content, facts, end] = [element("div", "", loading()), element("span", "tools"), element("div", "padded")];
  const [origin, news] = [element("span", "origin"), changeNotice(key, signal)];
  let [reveal, isFolded, asked] = [false, true, 0];
  const secret = button("", () => {
    reveal = !reveal;
    content.replaceChildren(loading());
    show();
  });
  const fold = button("", () => {
    isFolded = !isFolded;
    show();
  });
  /** @type {Value | undefined} */
  let single;
  const outcome = element("span", { role: "status" });
  const exports = element(
    "span",
    "tools",
    outcome,
    button("Copy", () => single && update(outcome, copy(single))),
    button("Download", () =>
      ask("bytes", { key, revision: single?.revision ?? 0, reveal }, signal)
        .then((bytes) => download(key, bytes))
        .catch((error) => update(outcome, failure(error))),
    ),
  );
  [secret.hidden, fold.hidden, exports.hidden] = [true, true, true];

  async function show() {
    const own = ++asked;
    const revisions = chosen.other && chosen.other !== chosen.shown ? [chosen.other, chosen.shown] : [chosen.shown];
    const answers = await Promise.all(
      revisions.map((revision) => read("value", { key, revision, reveal }, signal)),
    ).catch(failure);
    if (own !== asked) return;
    const last = answers instanceof Node ? undefined : answers.at(-1);
    const values =
      answers instanceof Node ? [] : answers.flatMap((it) => it.answer ?? []).sort((a, b) => a.revision - b.revision);
    chosen.shown ||= last?.answer?.revision ?? 0;
    update(origin, last && format.origin(last.origin));
    news.set(last && (values.at(-1) ?? null));
    const view = presented(isFolded ? values.map(folded) : values);
    content.replaceChildren(answers instanceof Node ? answers : view.content);
    update(facts, view.facts);
    update(outcome);
    single = values.length === 1 ? values[0] : undefined;
    exports.hidden = !single || single.is_hidden;
    update(fold, isFolded ? "Show managed fields" : "Hide managed fields");
    fold.hidden = values.every((it) => folded(it).content === it.content);
    update(secret, reveal ? "Hide secret values" : "Show secret values");
    secret.hidden = !reveal && !values.some((it) => it.is_hidden);
  }

  /** @param {"shown" | "other"} role @param {string} label @param {Version} version */
  function choice(role, label, { revision, read_at }) {
    const isChosen = [revision, read_at].includes(chosen[role]);
    return element("button", { name: role, value: String(read_at), "aria-pressed": String(isChosen) }, label);
  }
  /** @type {Column<Version>[]} */
  const columns = [
    ["Version", (it) => [format.count(it.version), detail(`revision ${format.count(it.revision)}`)], "nowrap"],
    ["Size", (it) => format.bytes(it.bytes), "number"],
    ["View", (it) => [choice("shown", "Show", it), " ", choice("other", "Compare", it)], "number"],
  ];
  const versions = paged(
    async (from) => {
      const page = await readPage("versions", { key, from: from || newest }, signal);
      update(end, page.is_compacted && detail("Older versions are compacted."));
      return page;
    },
    table(columns, "Only a key that exists has versions here."),
    "versions",
  );
  versions.root.addEventListener("click", ({ target }) => {
    if (!(target instanceof HTMLButtonElement) || (target.name !== "shown" && target.name !== "other")) return;
    const [role, revision] = /** @type {const} */ ([target.name, Number(target.value)]);
    chosen[role] = role === "other" && chosen.other === revision ? 0 : revision;
    for (const it of versions.root.querySelectorAll(`[name=${role}]`))
      it.ariaPressed = String(it === target && chosen[role] > 0);
    show();
  });
  show().then(versions.refresh);
  const cards = [
    card("Value", [facts, fold, secret, exports], content, element("footer", "", origin, button("Refresh", reload))),
    card("Versions", newest > 0 && `up to revision ${format.count(newest)}`, versions.root, end, historyCommand(key)),
  ];
  return [breadcrumbs(key), news.root, element("div", "split wide-first", cards)];
}

/** Warns while the shown version is not the key's newest. @param {string} key @param {AbortSignal} signal */
function changeNotice(key, signal) {
  const text = element("span");
  const newest = button("Show the newest", () => {
    history.replaceState(null, "", address("key", { key }));
    reload();
  });
  const root = element("p", { class: "notice warn heading", role: "status", hidden: "hidden" }, text, newest);
  /** Null for a missing key. @type {Value | null | undefined} */
  let shown;
  let asked = 0;

  async function check() {
    const own = asked;
    // Other parts of the page report a member that fails.
    const page = shown !== undefined && (await ask("versions", { key, count: 1 }, signal).catch(() => null));
    if (!page || own !== asked) return;
    const [now] = page.rows;
    const then = shown
      ? `This is version ${format.count(shown.version)}, of revision ${format.count(shown.revision)}. `
      : "";
    update(
      text,
      then,
      now
        ? `The key has version ${format.count(now.version)} now, of revision ${format.count(now.revision)}.`
        : "The key has been deleted.",
    );
    root.hidden = now?.revision === shown?.revision;
  }
  /** @param {Value | null | undefined} value */
  function set(value) {
    [shown, asked, root.hidden] = [value, asked + 1, true];
    check();
  }
  repeat(signal, check);
  return { root, set };
}

/** The command that shows all changes of a key. The console writes special bytes as bash does. @param {string} key */
function historyCommand(key) {
  const word = /^[\w/.:=@+,-]+$/.test(key) ? key : `$'${key.replaceAll("'", "\\'")}'`;
  const command = element("code", "", `holdfast ctl history --diff ${key.startsWith("-") ? "-- " : ""}${word}`);
  return element(
    "div",
    "padded",
    command,
    detail("This shows each change. With an archive, --from adds times and users."),
  );
}

/** Returns what to tell the user. `navigator.clipboard` would need TLS or loopback. @param {Value} value */
function copy({ format, content }) {
  /** @param {ClipboardEvent} event */
  function fill(event) {
    event.clipboardData?.setData("text/plain", content);
    event.preventDefault();
  }
  document.addEventListener("copy", fill);
  const isCopied = document.execCommand("copy");
  document.removeEventListener("copy", fill);
  if (!isCopied) return "The browser refuses to copy.";
  return { text: "Copied.", kubernetes: "Copied as YAML.", bytes: "Copied as base64." }[format];
}

/** Saves the stored bytes. The ending keeps the system from running them. @param {string} key @param {string | null} base64 */
function download(key, base64) {
  if (base64 === null) throw new Error("This version does not exist any more.");
  const bytes = Uint8Array.from(atob(base64), (byte) => byte.charCodeAt(0));
  const href = URL.createObjectURL(new Blob([bytes], { type: "application/octet-stream" }));
  const name = key.slice(key.lastIndexOf("/") + 1).slice(-100) || "key";
  element("a", { href, download: `${name}.value` }).click();
  URL.revokeObjectURL(href);
}

/** One value, or the difference from an older one to a newer one. @param {Value[]} values */
function presented([value, newer]) {
  if (!value) return { facts: [], content: empty("This key does not exist.") };
  const { kind, lines } = decoded(newer ?? value);
  const nothing = value.is_hidden
    ? "There is nothing to show beside the hidden values."
    : newer
      ? "The lines are the same."
      : "The value is empty.";
  const pages = list(
    (/** @type {import("./text.js").Line[]} */ rows) => (rows.length ? code(rows, kind) : empty(nothing)),
    PAGE_LINES,
  );
  pages.set(newer ? difference(decoded(value).lines, lines) : numbered(lines, kind));
  if (newer) return { facts: [`from version ${value.version} to ${newer.version}`, badge(kind)], content: pages.root };
  const facts = [
    `version ${format.count(value.version)}`,
    `revision ${format.count(value.revision)}`,
    `created at ${format.count(value.created)}`,
    format.bytes(value.bytes),
  ];
  const lease = value.lease ? [" · lease ", leaseLink(value.lease)] : [];
  return { facts: [element("span", "", facts.join(" · "), lease), badge(kind)], content: pages.root };
}

/** The managed fields are often longer than the rest of an object, so kubectl hides them, too. @param {Value} value */
function folded(value) {
  if (value.format !== "kubernetes") return value;
  return {
    ...value,
    content: value.content.replace(/^ {2}managedFields:\n.*?^(?! {2}[ -])/ms, "  managedFields: …\n"),
  };
}
