// Asks the member. The token of a login stays in this tab, and the password is not kept.

const TOKEN = "holdfast-token";
const PATIENCE_MS = 15000;
const PERIOD_MS = 2000;

/** Has the event `required` when the member asks for a login. */
export const login = new EventTarget();

/** Whether `ctl console` serves this page. It can reach all members. */
export const isRelayed = !/\/ui\/[^/]*$/.test(location.pathname);

export const hasToken = () => sessionStorage.getItem(TOKEN) !== null;
export const forgetToken = () => sessionStorage.removeItem(TOKEN);

/** Resolves to whether the members have ended the token. This tab forgets it in any case. */
export function logOut() {
  const asked = ask("logout", {}, new AbortController().signal);
  forgetToken();
  return asked.then(
    (answer) => answer.has_ended,
    () => false,
  );
}

/** @param {string} name @param {string} password @param {AbortSignal} signal */
export async function logIn(name, password, signal) {
  sessionStorage.setItem(TOKEN, (await ask("login", { name, password }, signal)).token);
}

/**
 * @template {keyof Answers} Name
 * @param {Name} name @param {Fields} fields @param {AbortSignal} signal
 * @returns {Promise<Answers[Name]>}
 */
export async function ask(name, fields, signal) {
  return (await send(name, fields, AbortSignal.any([signal, AbortSignal.timeout(PATIENCE_MS)]))).json();
}

/** @param {string} prefix @param {AbortSignal} signal @returns {AsyncGenerator<WatchLine>} */
export async function* watch(prefix, signal) {
  const { body } = await send("watch", { prefix }, signal);
  const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let piece = await reader?.read(); piece?.value; piece = await reader?.read()) {
    const lines = (rest + piece.value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) yield JSON.parse(line);
  }
}

/**
 * Repeats `work` with pauses until the page is left. A hidden tab begins no new round.
 * @param {AbortSignal} signal @param {() => Promise<unknown>} work
 */
export async function repeat(signal, work) {
  while (!signal.aborted) {
    if (document.hidden) {
      await new Promise((shown) => document.addEventListener("visibilitychange", shown, { once: true, signal }));
    }
    await work();
    await new Promise((done) => setTimeout(done, PERIOD_MS));
  }
}

/** @param {string} name @param {Fields} fields @param {AbortSignal} signal */
async function send(name, fields, signal) {
  const token = sessionStorage.getItem(TOKEN);
  const headers = { "x-holdfast-console": "1", ...(token && { authorization: `Bearer ${token}` }) };
  // A line feed in a link must not add a field.
  const lines = Object.entries(fields).map(([field, value]) => `${field}=${value}`.replaceAll("\n", "\\x0a"));
  const response = await fetch(`api/${name}`, { method: "POST", headers, body: lines.join("\n"), signal }).catch(() => {
    throw new Error("The member does not answer.");
  });
  if (response.ok) return response;
  if (response.status === 401 && name !== "login") login.dispatchEvent(new Event("required"));
  const { message } = await response.json().catch(() => ({ message: `The answer has the status ${response.status}` }));
  const sentence = String(message).replace("etcdserver: ", "");
  throw new Error(`${sentence.charAt(0).toUpperCase()}${sentence.slice(1)}.`, { cause: response.status });
}
