// Says when a page's data may be stale, and since when.

import { ask, repeat } from "./api.js";
import { button, element, reload, update } from "./dom.js";
import * as format from "./format.js";

const OLDER = "runs an older release, which cannot check that";
/** The meanings of the statuses of a refused check. @type {Record<number, string>} */
const REASONS = { 403: OLDER, 404: OLDER, 503: "is not available" };

/**
 * Checks the member before a page reads its data, and then again and again.
 * @param {AbortSignal} signal
 * @param {boolean} isLive Whether the page reads its data again by itself.
 * @returns {Promise<Node>} The place of the warning.
 */
export async function freshness(signal, isLive) {
  const text = element("span");
  const root = element("p", { class: "notice warn heading", role: "alert" }, text, button("Read again", reload));
  /** @type {number | null} */
  let confirmed = null;

  async function check() {
    const began = Date.now();
    /** @type {Doubt | null} */
    const doubt = await ask("freshness", {}, signal).catch((error) => {
      return { reason: REASONS[error.cause] ?? "does not answer", confirmed };
    });
    if (!doubt) confirmed = began;
    return doubt && `These data may be stale, because this member ${doubt.reason}. ${since(doubt)}`;
  }
  /** @param {string | null} warning */
  function show(warning) {
    update(text, warning ?? "The member is current now, but these data may have been read from a stale one.");
    root.hidden = !warning && (isLive || root.hidden);
  }
  root.hidden = true;
  if (!isLive) show(await check());
  repeat(signal, async () => show(await check()));
  return root;
}

/** @param {Doubt} doubt */
function since({ confirmed, contact }) {
  if (contact && contact > (confirmed ?? 0)) return `It last heard from a leader at about ${format.time(contact)}.`;
  return confirmed ? `Changes since ${format.time(confirmed)} may be missing.` : "Their age is unknown.";
}
