// @ts-check
// Helpers for the document.

/** An element of index.html. @param {string} id @returns {HTMLElement} */
export function element(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the page has no element ${id}`);
  return found;
}

/**
 * Sets a text if it differs. Unchanged texts cause no layout, and screen readers do not repeat them.
 * @param {HTMLElement} target @param {string} text
 */
export function setText(target, text) {
  if (target.textContent !== text) target.textContent = text;
}

/**
 * @template {keyof HTMLElementTagNameMap} Name
 * @param {Name} name @param {string} [className] @param {(Node | string)[]} children
 * @returns {HTMLElementTagNameMap[Name]}
 */
export function create(name, className = '', ...children) {
  const created = document.createElement(name);
  if (className) created.className = className;
  created.append(...children);
  return created;
}

/**
 * Closes a dialog after a click on a button, or beside the dialog.
 * @param {HTMLDialogElement} dialog whose content covers it, so that only the backdrop has the dialog as its target
 * @param {HTMLElement} button
 */
export function makeDismissible(dialog, button) {
  button.onclick = () => dialog.close();
  dialog.onpointerdown = ({ target }) => {
    if (target === dialog) dialog.close();
  };
}

/**
 * Updates a list to a number of items. Reuses existing items, so that they keep the focus.
 * @param {HTMLElement} list @param {number} length
 * @param {(i: number) => HTMLElement} createItem @param {(item: HTMLElement, i: number) => void} updateItem
 */
export function updateList(list, length, createItem, updateItem) {
  while (list.children.length > length) list.lastElementChild?.remove();
  while (list.children.length < length) list.append(createItem(list.children.length));
  [...list.children].forEach((item, i) => updateItem(/** @type {HTMLElement} */ (item), i));
}
