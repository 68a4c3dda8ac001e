// The page of users and roles.

import { readPage } from "../api.js";
import { element, update } from "../dom.js";
import * as format from "../format.js";
import { badge, card, detail, keyLink, paged, prefixLink, table, warning } from "../widgets.js";

/** @param {string} text */
const name = (text) => element("span", "key", format.shortened(text));

/** @param {unknown[]} shown @param {number} count */
const rest = (shown, count) =>
  count === 0 ? detail("none") : count > shown.length && detail(`and ${format.count(count - shown.length)} more`);

/** @type {Column<User>[]} */
const USERS = [
  ["User", (it) => [name(it.name), !it.has_password && detail("no password")]],
  ["Roles", (it) => [...it.roles.map((role) => element("div", "", name(role))), rest(it.roles, it.count)]],
];

/** @type {Column<Role>[]} */
const ROLES = [
  ["Role", (it) => name(it.name)],
  [
    "Permissions",
    (it) => (it.name === "root" ? "everything" : [...it.permissions.map(permission), rest(it.permissions, it.count)]),
  ],
];

/** @param {URLSearchParams} _ @param {AbortSignal} signal */
export function usersPage(_, signal) {
  const state = element("div");
  const off = "Authentication is off, so every client may do everything. “ctl auth enable” turns it on.";
  /** @param {Cursor} from */
  async function load(from) {
    const page = await readPage("users", { from }, signal);
    update(state, !page.is_enabled && warning(off));
    return page;
  }
  const users = paged(load, table(USERS, "There is no user. “ctl user add” adds one."), "users");
  const roles = paged((from) => readPage("roles", { from }, signal), table(ROLES, "There is no role."), "roles");
  users.refresh();
  roles.refresh();
  const cards = element("div", "split", card("Users", null, users.root), card("Roles", null, roles.root));
  return [element("h1", "unseen", "Users and roles"), state, cards];
}

/** @param {Grant} grant */
function permission({ reads, writes, form, key, end }) {
  const keys = {
    all: ["all keys"],
    key: ["the key ", keyLink(key)],
    prefix: ["the prefix ", prefixLink(key)],
    from: ["all keys from ", name(key)],
    range: ["from ", name(key), " to before ", name(end)],
  };
  const rights = [reads && "read", writes && "write"].filter(Boolean).join(" and ");
  return element("div", "grant", badge(rights || "nothing", writes ? "warn" : "good"), " ", keys[form]);
}
