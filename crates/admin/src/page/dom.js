// Creates and updates elements. Strings always become text, never markup.

const SVG_TAGS = new Set(["svg", "path", "line", "text", "rect", "circle"]);

/**
 * @param {string} tag
 * @param {Record<string, string | number | boolean | null | undefined>} attributes `false` and missing ones are not set
 * @param {Child[]} children
 */
export function h(tag, attributes = {}, ...children) {
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false && value != null) element.setAttribute(name, String(value));
  }
  append(element, children);
  return element;
}

/** @type {(parent: Element, child: Child) => void} */
function append(parent, child) {
  if (Array.isArray(child)) child.forEach((item) => append(parent, item));
  else if (child) parent.append(child);
}

/**
 * Makes `old` equal to `next`. It changes only what differs, so focus, selection and scroll position survive.
 * @param {ChildNode} old
 * @param {ChildNode} next
 */
export function patch(old, next) {
  if (old instanceof Text && next instanceof Text) {
    if (old.data !== next.data) old.data = next.data;
  } else if (old instanceof Element && next instanceof Element && old.tagName === next.tagName && old.id === next.id) {
    patchAttributes(old, next);
    // Once the user has edited a text area, it ignores changes of its children.
    if (old instanceof HTMLTextAreaElement && old.textContent !== next.textContent) old.value = next.textContent;
    const before = [...old.childNodes];
    const after = [...next.childNodes];
    after.forEach((child, index) => (before[index] ? patch(before[index], child) : old.append(child)));
    before.slice(after.length).forEach((child) => child.remove());
  } else {
    old.replaceWith(next);
  }
}

/** @type {(old: Element, next: Element) => void} */
function patchAttributes(old, next) {
  for (const name of old.getAttributeNames()) {
    // The user sets `open`, by expanding a list.
    if (!next.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) === value) continue;
    old.setAttribute(name, value);
    if (name === "value" && old instanceof HTMLInputElement) old.value = value;
  }
}

/**
 * An element of index.html.
 * @param {string} id
 */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/**
 * Screen readers speak the text.
 * @param {string} text
 */
export function announce(text) {
  byId("live").textContent = text;
}
