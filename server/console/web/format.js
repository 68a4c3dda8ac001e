// Writes numbers, sizes and times for people.

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

/** @param {number} value */
export const count = (value) => whole.format(value);

/** @param {number} value @param {string} one @param {string} many */
export const counted = (value, one, many = `${one}s`) => `${count(value)} ${value === 1 ? one : many}`;

/** @param {number} value */
export const rate = (value) => (value < 100 ? short.format(Math.round(value * 10) / 10) : count(value));

/** @param {number} value */
export function bytes(value) {
  const power = Math.max(0, Math.floor(Math.log2(value) / 10));
  return `${rate(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power]}`;
}

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 1) return `${short.format(seconds * 1000)} ms`;
  if (seconds < 120) return `${short.format(seconds)} s`;
  return seconds < 7200 ? `${count(seconds / 60)} min` : `${rate(seconds / 3600)} h`;
}

/** The local time, with the date unless it is today. @param {number} milliseconds */
export function time(milliseconds) {
  const date = new Date(milliseconds);
  const isToday = date.toDateString() === new Date().toDateString();
  return date.toLocaleString("en-GB", { timeStyle: "medium", ...(!isToday && { dateStyle: "medium" }) });
}

/** @param {Reading} origin */
export const origin = (origin) => `read at ${time(origin.time)} from ${origin.member}`;

/** A key can have a megabyte. @param {string} text */
export const shortened = (text) => (text.length > 300 ? `${text.slice(0, 200)}…${text.slice(-60)}` : text);

/** A key without the folders of a prefix. @param {string} key @param {string} prefix */
export function relative(key, prefix) {
  const folder = prefix.slice(0, prefix.lastIndexOf("/") + 1);
  return (key.startsWith(folder) && key.slice(folder.length)) || key;
}
