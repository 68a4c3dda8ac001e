// The frame of the console: navigation, the colour scheme, and the login.

import { ask, forgetToken, hasToken, logIn, login, logOut, serving } from "./api.js";
import { button, element, update } from "./dom.js";
import { freshness } from "./freshness.js";
import { clusterPage } from "./pages/cluster.js";
import { keyPage } from "./pages/key.js";
import { keysPage, searchPage } from "./pages/keys.js";
import { leasePage, loadPage } from "./pages/load.js";
import { usersPage } from "./pages/users.js";
import { card, detail, empty, failure, loading, remedy } from "./widgets.js";

/** @type {Map<string, [tab: string, (query: URLSearchParams, signal: AbortSignal) => Node[]]>} */
const PAGES = new Map([
  ["cluster", ["Cluster", clusterPage]],
  ["keys", ["Keys", keysPage]],
  ["key", ["Keys", keyPage]],
  ["load", ["Load", loadPage]],
  ["lease", ["Load", leasePage]],
  ["search", ["Keys", searchPage]],
  ["users", ["Users", usersPage]],
]);
const SCHEMES = ["auto", "light", "dark"];

const tabs = ["Cluster", "Keys", "Load", "Users"].map((tab) => element("a", { href: `#${tab.toLowerCase()}` }, tab));
const viewer = element("span", "detail");
const main = element("main", { class: "stack", tabindex: "-1" }, loading());
const scheme = button("", () => setScheme(SCHEMES[SCHEMES.indexOf(document.documentElement.className) + 1]));
const account = button("", async () => {
  if (!hasToken()) return showLogin();
  const signal = leave();
  main.replaceChildren(loading());
  const hasEnded = await logOut();
  if (signal.aborted) return;
  if (hasEnded) navigate();
  else showLogin("This tab has forgotten your token. A copy of it stays valid until it expires.");
});
let visit = new AbortController();
/** The tab and the user of the current page. @type {{ tab: string, user: string } | null} */
let place = null;

function showPlace() {
  if (!place) return update(viewer);
  document.title = `${place.tab} · ${serving.member} · Holdfast`;
  update(viewer, place.user && `${place.user} on `, serving.member);
}

/** Ends the requests of the current page, and returns the signal for those of the next. */
function leave() {
  visit.abort();
  visit = new AbortController();
  return visit.signal;
}

async function navigate() {
  const signal = leave();
  main.replaceChildren(loading());
  try {
    const session = await ask("session", {}, signal);
    const [, name = "", query] = /^#(\w*)\??(.*)/.exec(location.hash) ?? [];
    const [tab, page] = PAGES.get(name) ?? (session.is_root ? ["Cluster", clusterPage] : ["Keys", keysPage]);
    place = { tab, user: session.user };
    showPlace();
    for (const link of tabs) link.ariaCurrent = link.textContent === tab ? "page" : null;
    update(account, hasToken() ? "Log out" : "Log in");
    account.hidden = !session.user;
    const warning = await freshness(signal, page === clusterPage || page === loadPage);
    if (signal.aborted) return;
    if (tab === "Keys" || session.is_root) main.replaceChildren(warning, ...page(new URLSearchParams(query), signal));
    else main.replaceChildren(card(tab, null, empty("This page needs the role root.")));
    if (document.activeElement === document.body && name) main.focus({ preventScroll: true });
  } catch (error) {
    if (!signal.aborted)
      main.replaceChildren(
        failure(error),
        element("div", "", remedy(error)),
        element("div", "", button("Try again", navigate)),
      );
  }
}

function showLogin(note = hasToken() ? "Your login has ended." : "Use a user of this cluster.") {
  const signal = leave();
  const state = element("div", "", detail(note));
  const name = element("input", { autocomplete: "username", autocapitalize: "none", required: "required" });
  const password = element("input", { type: "password", autocomplete: "current-password" });
  const fields = [element("label", "", "User", name), element("label", "", "Password", password)];
  const form = element(
    "form",
    "card login stack",
    element("h1", "", "Log in"),
    state,
    fields,
    element("button", "primary", "Log in"),
  );
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    update(state, detail("Checking…"));
    logIn(name.value, password.value, signal).then(navigate, (error) =>
      /not enabled/.test(error.message) ? navigate() : update(state, failure(error)),
    );
  });
  forgetToken();
  place = null;
  showPlace();
  account.hidden = true;
  main.replaceChildren(form);
  name.focus();
}

function setScheme(name = "auto") {
  document.documentElement.className = name;
  localStorage.setItem("holdfast-scheme", name);
  update(scheme, `Theme: ${name}`);
}

const brand = element("span", "brand", element("img", { src: "icon.svg", "aria-hidden": "true" }), "Holdfast");
account.hidden = true;
document.body.append(
  element("header", "top", brand, element("nav", "", tabs), element("div", "tools", viewer, scheme, account)),
  main,
);
setScheme(localStorage.getItem("holdfast-scheme") ?? undefined);
login.addEventListener("required", () => showLogin());
serving.addEventListener("change", showPlace);
addEventListener("hashchange", navigate);
navigate();
