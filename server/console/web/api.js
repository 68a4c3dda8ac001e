// Asks the member. The token of a login stays in this tab, and the password is not kept.

const TOKEN = "holdfast-token";
const SILENT = "The member does not answer.";
const PATIENCE_MS = 15000;
const PERIOD_MS = 2000;
/** A watch sends a line each second. Its member may check for two more whether it is current. */
const SILENCE_MS = 5000;

/** Has the event `required` when the member asks for a login. */
export const login = new EventTarget();

/** The member that has answered last. It has the event `change`. */
export const serving = Object.assign(new EventTarget(), { member: "" });

/** Whether `ctl console` serves this page. It can reach all members. */
export const isRelayed = !/\/ui\/[^/]*$/.test(location.pathname);

export const token = () => sessionStorage.getItem(TOKEN);
export const hasToken = () => token() !== null;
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
  return (await read(name, fields, signal)).answer;
}

/**
 * An answer, with the member that gave it and the time of the question.
 * @template {keyof Answers} Name
 * @param {Name} name @param {Fields} fields @param {AbortSignal} signal
 * @returns {Promise<{ answer: Answers[Name], origin: Reading }>}
 */
export async function read(name, fields, signal) {
  const time = Date.now();
  const { response, member } = await send(name, fields, AbortSignal.any([signal, AbortSignal.timeout(PATIENCE_MS)]));
  return { answer: await response.json(), origin: { member, time } };
}

/**
 * One page of a list, with its origin.
 * @template {"folder" | "search" | "versions" | "users" | "roles" | "leases" | "lease"} Name
 * @param {Name} name @param {Fields} fields @param {AbortSignal} signal
 * @returns {Promise<Answers[Name] & { origin: Reading }>}
 */
export async function readPage(name, fields, signal) {
  const { answer, origin } = await read(name, fields, signal);
  return Object.assign(answer, { origin });
}

/**
 * The lines of a watch. It fails if its member falls silent.
 * @param {string} prefix @param {number} from The first revision, or 0 for now. @param {AbortSignal} signal
 * @returns {AsyncGenerator<WatchLine & { member: string }>}
 */
export async function* watch(prefix, from, signal) {
  const own = new AbortController();
  const watchdog = () => setTimeout(() => own.abort(new Error(SILENT)), SILENCE_MS);
  let [timer, rest] = [watchdog(), ""];
  try {
    const { response, member } = await send("watch", { prefix, from }, AbortSignal.any([signal, own.signal]));
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
    for (let piece = await reader?.read(); piece?.value; piece = await reader?.read()) {
      const lines = (rest + piece.value).split("\n");
      rest = lines.pop() ?? "";
      for (const text of lines) {
        const line = JSON.parse(text);
        if (line.error) throw new Error(sentence(line.error.message));
        clearTimeout(timer);
        // A member of an older release sends nothing while no key changes.
        if ("revision" in line) timer = watchdog();
        yield { ...line, member };
      }
    }
  } finally {
    clearTimeout(timer);
    own.abort();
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
  const headers = { "x-holdfast-console": "1", ...(hasToken() && { authorization: `Bearer ${token()}` }) };
  // A line feed in a link must not add a field.
  const lines = Object.entries(fields).map(([field, value]) => `${field}=${value}`.replaceAll("\n", "\\x0a"));
  const response = await fetch(`api/${name}`, { method: "POST", headers, body: lines.join("\n"), signal }).catch(() => {
    throw new Error(SILENT, { cause: 503 });
  });
  if (response.ok) {
    const member = decodeURIComponent(response.headers.get("x-holdfast-member") ?? location.host);
    // The load is asked of all members.
    if (name !== "load" && member !== serving.member) {
      serving.member = member;
      serving.dispatchEvent(new Event("change"));
    }
    return { response, member };
  }
  if (response.status === 401 && name !== "login") login.dispatchEvent(new Event("required"));
  const { message } = await response.json().catch(() => ({ message: `The answer has the status ${response.status}` }));
  throw new Error(sentence(message), { cause: response.status });
}

/** @param {unknown} message */
function sentence(message) {
  const text = String(message).replace("etcdserver: ", "");
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
}
