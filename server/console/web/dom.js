// Builds and updates elements. A string always becomes a text node, so no key or value can become markup.

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {string | Record<string, string>} attributes A string is the class.
 * @param {...(Child | Child[])} children
 */
export function element(tag, attributes = "", ...children) {
  const made = document.createElement(tag);
  const all = typeof attributes === "string" ? { class: attributes } : attributes;
  for (const [name, value] of Object.entries(all)) if (value) setAttribute(made, name, value);
  made.append(...nodes(children));
  return made;
}

/**
 * Gives an element new content, and keeps the nodes that fit. So a refresh keeps the focus and the selection.
 * The new nodes must have no listeners.
 * @param {Element} target
 * @param {...(Child | Child[])} children
 */
export function update(target, ...children) {
  const wanted = nodes(children);
  while (target.childNodes.length > wanted.length) target.lastChild?.remove();
  for (const [at, node] of wanted.entries()) {
    const old = target.childNodes[at];
    if (!old) {
      target.append(node);
    } else if (old instanceof HTMLElement && node instanceof HTMLElement && old.tagName === node.tagName) {
      for (const name of old.getAttributeNames()) if (!node.hasAttribute(name)) old.removeAttribute(name);
      for (const { name, value } of node.attributes) setAttribute(old, name, value);
      update(old, ...node.childNodes);
    } else if (!old.isEqualNode(node)) {
      old.replaceWith(node);
    }
  }
}

/** @param {string} label @param {() => void} action */
export function button(label, action) {
  const made = element("button", { type: "button" }, label);
  made.addEventListener("click", action);
  return made;
}

/** Builds the current page anew. */
export function reload() {
  dispatchEvent(new Event("hashchange"));
}

/** The address of a page of the console. @param {string} page @param {Record<string, string>} query */
export function address(page, query) {
  return `#${page}?${new URLSearchParams(query)}`;
}

/** @param {HTMLElement} target @param {string} name @param {string} value */
function setAttribute(target, name, value) {
  if (target.getAttribute(name) === value) return;
  // The content security policy allows the property, but not the attribute.
  if (name === "style") target.style.cssText = value;
  else target.setAttribute(name, value);
}

/** @param {(Child | Child[])[]} children @returns {Node[]} */
function nodes(children) {
  return children.flat().flatMap((child) => (!child ? [] : typeof child === "string" ? new Text(child) : child));
}
