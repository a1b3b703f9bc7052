// Builds and updates elements. Strings enter the document only as text nodes, never as markup.

/** @typedef {Node | string} Content */

/** These attributes record what the user has done, such as opening a <details>. An update keeps them. */
const USER_ATTRIBUTES = ["open", "data-copied"];

/** @param {string} selector */
export const find = (selector) => findAs(HTMLElement, selector);

/**
 * @template {Element} T
 * @param {new () => T} type
 * @param {string} selector
 */
export function findAs(type, selector) {
  const found = document.querySelector(selector);
  if (!(found instanceof type)) throw new Error(`${selector} is no ${type.name}`);
  return found;
}

/**
 * @param {string} tag
 * @param {Record<string, string>} attributes
 * @param {Content[]} children
 */
export function element(tag, attributes, ...children) {
  const isSvg = tag === "svg" || tag === "path";
  const made = isSvg ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  made.append(...children.filter((child) => child !== ""));
  return made;
}

/**
 * Gives an element this content. Existing nodes are updated in place, so the focus, a selection and a click survive.
 * A child with `data-id` keeps its node also when its position changes.
 * @param {string} selector
 * @param {Content[]} children
 */
export function fill(selector, ...children) {
  updateChildren(find(selector), element("div", {}, ...children));
}

/**
 * @param {Node} node
 * @param {number} position
 */
function identityOf(node, position) {
  return (node instanceof Element && node.getAttribute("data-id")) || `${node.nodeName} ${position}`;
}

/**
 * @param {Element} parent
 * @param {Element} wanted
 */
function updateChildren(parent, wanted) {
  const unused = new Map([...parent.childNodes].map((node, position) => [identityOf(node, position), node]));
  const children = [...wanted.childNodes].map((node, position) => {
    const identity = identityOf(node, position);
    const existing = unused.get(identity);
    unused.delete(identity);
    if (existing && !existing.isEqualNode(node)) update(existing, node);
    return existing ?? node;
  });
  for (const node of unused.values()) node.remove();
  children.forEach((node, position) => {
    if (parent.childNodes[position] !== node) parent.insertBefore(node, parent.childNodes[position] ?? null);
  });
}

/**
 * @param {Node} node
 * @param {Node} wanted
 */
function update(node, wanted) {
  if (!(node instanceof Element && wanted instanceof Element)) {
    node.nodeValue = wanted.nodeValue;
    return;
  }
  for (const name of node.getAttributeNames()) {
    if (!wanted.hasAttribute(name) && !USER_ATTRIBUTES.includes(name)) node.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) node.setAttribute(name, value);
  updateChildren(node, wanted);
}

/**
 * @param {Content[]} cells
 * @param {Record<string, string>} attributes
 */
export function tableRow(cells, attributes = {}) {
  return element("tr", attributes, ...cells.map((cell) => element("td", {}, cell)));
}

/**
 * Each cell gets its column's heading, which a phone shows in place of the table's head.
 * @param {string[]} headings
 * @param {Element[]} rows
 */
function labelCells(headings, rows) {
  for (const row of rows) headings.forEach((heading, column) => row.children[column].setAttribute("data-label", heading));
}

/**
 * @param {string[]} headings
 * @param {Element[]} rows
 */
export function table(headings, rows) {
  labelCells(headings, rows);
  const head = element("thead", {}, element("tr", {}, ...headings.map((heading) => element("th", {}, heading))));
  return element("table", { class: "records" }, head, element("tbody", {}, ...rows));
}

/**
 * @param {string} selector
 * @param {Element[]} rows
 */
export function fillTable(selector, rows) {
  const headings = Array.from(find(selector).querySelectorAll("th"), (heading) => heading.textContent ?? "");
  labelCells(headings, rows);
  fill(`${selector} tbody`, ...rows);
}

/**
 * Handles the clicks on all present and future buttons within an element.
 * @param {string} selector
 * @param {(value: string) => void} handle
 */
export function onButton(selector, handle) {
  find(selector).addEventListener("click", ({ target }) => {
    if (target instanceof HTMLButtonElement) handle(target.value);
  });
}
